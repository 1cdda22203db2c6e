package main

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/redact"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/hostport"
	"github.com/onelease/onelease/internal/nodename"
	"github.com/onelease/onelease/internal/sdnotify"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
)

// requireFlag returns an error if the flag is not given.
func requireFlag(cmd *cobra.Command, flag, hint string) error {
	if f := cmd.Flags().Lookup(flag); f == nil || f.Value.String() == "" {
		return wrongUse(cmd, fmt.Errorf("--%s is not set: %s", flag, hint))
	}
	return nil
}

// needDir returns an error if --dir is not given.
func needDir(cmd *cobra.Command) error { return requireFlag(cmd, "dir", nodedir.Hint) }

// needExistingDir returns an error if --dir does not exist. It is for commands that query the
// process running in that directory.
func needExistingDir(cmd *cobra.Command, dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return wrongUse(cmd, fmt.Errorf("directory %s does not exist: give the --dir that the running process uses", dir))
	}
	return nil
}

// oneOf returns a usage error if a flag's value is not in allowed.
func oneOf(cmd *cobra.Command, flag, value string, allowed ...string) error {
	if slices.Contains(allowed, value) {
		return nil
	}
	last := len(allowed) - 1
	return wrongUse(cmd, fmt.Errorf("--%s %q: want %s or %s", flag, value, strings.Join(allowed[:last], ", "), allowed[last]))
}

// checkNewName returns a usage error for a name that nothing new may get.
func checkNewName(cmd *cobra.Command, name string) error {
	if err := nodename.CheckNew(name); err != nil {
		return wrongUse(cmd, err)
	}
	return nil
}

// atMostOne returns a usage error if more than one of the mutually exclusive flags is set.
func atMostOne(cmd *cobra.Command, flags ...string) error {
	var set []string
	for _, flag := range flags {
		if cmd.Flags().Changed(flag) {
			set = append(set, "--"+flag)
		}
	}
	if len(set) > 1 {
		return wrongUse(cmd, fmt.Errorf("%s: give one of them", strings.Join(set, " and ")))
	}
	return nil
}

// A logFlag is the level of a long-running command's log.
type logFlag struct{ level string }

func (l *logFlag) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&l.level, "log-level", "info", "`level` of the log on stderr: debug, info, warn or error; only debug names visitors")
}

// logger returns a logger that writes text to stderr, without public addresses.
func (l *logFlag) logger(cmd *cobra.Command) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(l.level)); err != nil {
		return nil, wrongUse(cmd, fmt.Errorf("--log-level %q: want debug, info, warn or error", l.level))
	}
	out := unescaped(cmd.ErrOrStderr()) // the handler quotes all text
	if out == os.Stderr {
		out = stderrLog
	}
	return redact.Logger(slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level}))), nil
}

// stderrLog keeps a log output that hangs from stopping the sites.
var stderrLog = &disk.Log{Out: sdnotify.LogWriter(os.Stderr)}

// operatorErrors are the service and router errors that an operator must fix. They cause exit code
// 2, which keeps a service manager from restarting the process.
var operatorErrors = []error{
	backendprocess.ErrConfig, admin.ErrConfig, onelease.ErrConfig, plugin.ErrSettings, plugin.ErrVersion,
	catalog.ErrNotFound, catalog.ErrUnsafe, catalog.ErrChecksum, catalog.ErrInvalid,
}

// asUsageError returns a usageError if err matches one of kinds, and err unchanged otherwise.
func asUsageError(cmd *cobra.Command, err error, kinds ...error) error {
	for _, kind := range kinds {
		if errors.Is(err, kind) {
			return wrongUse(cmd, err)
		}
	}
	return err
}

// fileErrors are the errors caused by an invalid path in a configuration, or by an invalid file at
// that path.
var fileErrors = []error{
	userfile.ErrMistake, userfile.ErrPermissions, fs.ErrNotExist, fs.ErrPermission, syscall.EISDIR, syscall.ENOTDIR, syscall.EBADF,
	i2p.ErrInvalid, i2p.ErrTruncated, i2p.ErrUnsupported,
	keystore.ErrInvalid, keystore.ErrWrongSecret, keystore.ErrDamaged, keystore.ErrDestination,
	controlplane.ErrInvalid, pki.ErrInvalid, pki.ErrNoIdentity, pki.ErrCluster, pki.ErrUntrusted,
}

// startError classifies an error that occurred while a role was starting. Errors that an operator
// must fix cause exit code 2, which keeps a service manager from restarting the process. Temporary
// errors, such as an address in use, cause exit code 1.
func startError(cmd *cobra.Command, err error) error {
	if errors.As(err, new(usageError)) {
		return err
	}
	for _, kind := range fileErrors {
		if errors.Is(err, kind) {
			return usageError{err}
		}
	}
	return asUsageError(cmd, err, append(operatorErrors, samprocess.ErrConfig, upprocess.ErrConfig, routerprocess.ErrConfig)...)
}

// isAddressValue reports whether the placeholder in a flag's usage text marks the value as containing a
// host:port.
func isAddressValue(placeholder string) bool {
	return placeholder == "member" || strings.Contains(placeholder, "host:port")
}

// checkAddresses returns a usage error if a flag has an invalid host:port.
func checkAddresses(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		value, _ := pflag.UnquoteUsage(f)
		if err != nil || !isAddressValue(value) {
			return
		}
		all := []string{f.Value.String()}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			all = list.GetSlice()
		}
		for _, addr := range all {
			if value != "host:port" { // name=host:port,role
				_, addr, _ = strings.Cut(addr, "=")
				addr, _, _ = strings.Cut(addr, ",")
				if !strings.Contains(addr, ":") {
					continue // the command reports this error itself
				}
			}
			if addr == "" || addr == samprocess.NoUDP || strings.HasPrefix(addr, admin.Unix) {
				continue
			}
			if reason := hostport.Reason(addr); reason != nil {
				err = wrongUse(cmd, fmt.Errorf("--%s %q: %w", f.Name, addr, reason))
				return
			}
		}
	})
	return err
}

// pathValues lists the placeholders in flag usage texts that mark a value as a path or as
// name=path.
var pathValues = []string{"file", "directory", "path", "name=file", "name=path"}

// expandPaths expands a leading ~/ in flag values to the home directory. A shell does so for --dir
// ~/site-1, but not for --dir=~/site-1.
func expandPaths(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		value, _ := pflag.UnquoteUsage(f)
		mayBePath := slices.Contains(pathValues, value) || f.Name == "router" // --router also takes an edge or an access file
		if err != nil || (!mayBePath && !strings.HasPrefix(f.Value.String(), admin.Unix+"~")) {
			return
		}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			all := list.GetSlice()
			for i := range all {
				if all[i], err = expandFlag(cmd, f, all[i]); err != nil {
					return
				}
			}
			err = list.Replace(all)
			return
		}
		var expanded string
		if expanded, err = expandFlag(cmd, f, f.Value.String()); err == nil {
			err = f.Value.Set(expanded)
		}
	})
	return err
}

func expandFlag(cmd *cobra.Command, f *pflag.Flag, text string) (string, error) {
	at := strings.Index(text, "~") // may follow "name=" or "unix:"
	if at < 0 || (at > 0 && !strings.ContainsAny(text[at-1:at], "=:")) {
		return text, nil
	}
	prefix, path := text[:at], text[at:]
	expanded, moved, err := userfile.Expand(path, ".")
	if err != nil {
		return "", wrongUse(cmd, fmt.Errorf("--%s %w", f.Name, err))
	}
	if moved != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "onelease: warning: --%s %s\n", f.Name, moved)
	}
	return prefix + expanded, nil
}

// secretHelp is part of the help of each command that uses secretFlags.
const secretHelp = `The keys are encrypted with a passphrase or an age identity. It is read from a file with
mode 0600, from an open descriptor, or at a prompt; never from the command line or the
environment, which other users can read.`

// secretFlags name the source of the secret that encrypts the Destination's keys.
type secretFlags struct {
	passphraseFile string
	passphraseFD   int
	identityFile   string
}

func (s *secretFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&s.passphraseFile, "passphrase-file", "", "`file` with the passphrase that encrypts the keys")
	flags.IntVar(&s.passphraseFD, "passphrase-fd", -1, "open `descriptor` to read the passphrase from")
	flags.StringVar(&s.identityFile, "identity-file", "", "`file` with an age identity, as age-keygen writes it, instead of a passphrase")
}

// read returns the secret that the flags name, or nil if no flag is set.
func (s *secretFlags) read(cmd *cobra.Command) (*keystore.Secret, error) {
	if err := atMostOne(cmd, "passphrase-file", "passphrase-fd", "identity-file"); err != nil {
		return nil, err
	}
	set := cmd.Flags().Changed
	switch {
	case set("passphrase-file"):
		return statedir.Use(s.passphraseFile, keystore.PassphraseFile)
	case set("passphrase-fd"):
		return keystore.PassphraseFD(s.passphraseFD)
	case set("identity-file"):
		return statedir.Use(s.identityFile, keystore.IdentityFile)
	}
	return nil, nil
}

// args returns the command-line flags that make another command read the same secret, or "" if the
// secret was entered at a prompt.
func (s *secretFlags) args() string {
	switch {
	case s.passphraseFile != "":
		return " --passphrase-file " + userfile.Quote(s.passphraseFile)
	case s.identityFile != "":
		return " --identity-file " + userfile.Quote(s.identityFile)
	}
	return ""
}

// atTerminal reports whether stdin is a terminal, so that the user can be prompted.
func atTerminal() bool { return term.IsTerminal(int(os.Stdin.Fd())) }

// keysSubject is the usual subject of a prompt.
const keysSubject = "the Destination's keys"

// askPassphrase prompts for the passphrase of an existing file.
func askPassphrase(cmd *cobra.Command, subject string) (*keystore.Secret, error) {
	text, err := prompt(cmd, "Passphrase of "+subject+": ")
	if err != nil {
		return nil, err
	}
	defer clear(text)
	return keystore.Passphrase(text)
}

// askNewPassphrase prompts for a new passphrase twice.
func askNewPassphrase(cmd *cobra.Command, subject string) (*keystore.Secret, error) {
	text, err := prompt(cmd, "New passphrase for "+subject+": ")
	if err != nil {
		return nil, err
	}
	defer clear(text)
	repeated, err := prompt(cmd, "Repeat the passphrase: ")
	if err != nil {
		return nil, err
	}
	defer clear(repeated)
	if string(text) != string(repeated) {
		return nil, errors.New("the two passphrases differ: nothing was created, try again")
	}
	return keystore.Passphrase(text)
}

var errInterrupted = errors.New("interrupted")

// prompt reads from the terminal without echo. After Ctrl-C the read continues until the process
// exits.
func prompt(cmd *cobra.Command, question string) ([]byte, error) {
	fd := int(os.Stdin.Fd())
	oldState, err := term.GetState(fd)
	if err != nil {
		return nil, fmt.Errorf("prompt at the terminal: %w", err)
	}
	fmt.Fprint(cmd.ErrOrStderr(), question)
	defer fmt.Fprintln(cmd.ErrOrStderr())
	type readResult struct {
		text []byte
		err  error
	}
	results := make(chan readResult, 1)
	go func() {
		text, err := term.ReadPassword(fd)
		results <- readResult{text, err}
	}()
	select {
	case a := <-results:
		if a.err != nil {
			return nil, fmt.Errorf("read from the terminal: %w", a.err)
		}
		return a.text, nil
	case <-cmd.Context().Done():
		return nil, errors.Join(errInterrupted, term.Restore(fd, oldState))
	}
}
