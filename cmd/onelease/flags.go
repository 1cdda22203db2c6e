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
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/daemon"
	"github.com/onelease/onelease/internal/app/routerd"
	"github.com/onelease/onelease/internal/app/samd"
	"github.com/onelease/onelease/internal/app/upd"
	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/internal/lib/hostport"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// need returns an error if the flag is not given.
func need(cmd *cobra.Command, flag, what string) error {
	if f := cmd.Flags().Lookup(flag); f == nil || f.Value.String() == "" {
		return wrongUse(cmd, fmt.Errorf("--%s is not set: %s", flag, what))
	}
	return nil
}

// noDir is the advice for a missing --dir.
const noDir = `name the node's directory, which "onelease cluster init" or "onelease cluster join" has made`

// errNoDir is needDir's error for a key of a file.
var errNoDir = errors.New("--dir is not set: " + noDir)

// needDir returns an error if --dir is not given.
func needDir(cmd *cobra.Command) error { return need(cmd, "dir", noDir) }

// needThere returns an error if --dir does not exist, for commands that ask the process that runs
// with it.
func needThere(cmd *cobra.Command, dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return wrongUse(cmd, fmt.Errorf("there is no directory %s: is the path right? Give the --dir that the running process has", dir))
	}
	return nil
}

// oneOf refuses a flag's value that is not in all.
func oneOf(cmd *cobra.Command, flag, value string, all ...string) error {
	if slices.Contains(all, value) {
		return nil
	}
	last := len(all) - 1
	return wrongUse(cmd, fmt.Errorf("--%s %q: want %s or %s", flag, value, strings.Join(all[:last], ", "), all[last]))
}

// atMostOne refuses flags that exclude each other.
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

// logger writes text to stderr.
func (l *logFlag) logger(cmd *cobra.Command) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(l.level)); err != nil {
		return nil, wrongUse(cmd, fmt.Errorf("--log-level %q: want debug, info, warn or error", l.level))
	}
	return slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: level})), nil
}

// byPeople are errors of services and routers that an operator must fix. Exit code 2 keeps a service
// manager from restarting the process.
var byPeople = []error{
	daemon.ErrConfig, admin.ErrConfig, onelease.ErrConfig, plugin.ErrSettings, plugin.ErrVersion,
	catalog.ErrNotFound, catalog.ErrUnsafe, catalog.ErrChecksum, catalog.ErrInvalid,
}

// misuse returns a usageError if err is one of kinds.
func misuse(cmd *cobra.Command, err error, kinds ...error) error {
	for _, kind := range kinds {
		if errors.Is(err, kind) {
			return wrongUse(cmd, err)
		}
	}
	return err
}

// badFiles are errors of files that a configuration names, and of their names.
var badFiles = []error{
	userfile.ErrMistake, userfile.ErrPermissions, fs.ErrNotExist, fs.ErrPermission, syscall.EISDIR, syscall.ENOTDIR, syscall.EBADF,
	i2p.ErrInvalid, i2p.ErrTruncated, i2p.ErrUnsupported,
	keystore.ErrInvalid, keystore.ErrWrongSecret, keystore.ErrDamaged, keystore.ErrDestination,
	cluster.ErrInvalid, pki.ErrInvalid, pki.ErrNoIdentity, pki.ErrCluster, pki.ErrUntrusted,
}

// startError classifies an error of a role's start. Exit code 2 means that an operator must fix it,
// and stops a service manager's restarts. Temporary errors, such as an address in use, give 1.
func startError(cmd *cobra.Command, err error) error {
	if errors.As(err, new(usageError)) {
		return err
	}
	for _, kind := range badFiles {
		if errors.Is(err, kind) {
			return usageError{err}
		}
	}
	return misuse(cmd, err, append(byPeople, samd.ErrConfig, upd.ErrConfig, routerd.ErrConfig)...)
}

// checkAddresses refuses flags with an invalid host:port.
func checkAddresses(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		value, _ := pflag.UnquoteUsage(f)
		if err != nil || value != "member" && !strings.Contains(value, "host:port") {
			return
		}
		all := []string{f.Value.String()}
		if list, is := f.Value.(pflag.SliceValue); is {
			all = list.GetSlice()
		}
		for _, addr := range all {
			if value != "host:port" { // name=host:port,role
				_, addr, _ = strings.Cut(addr, "=")
				addr, _, _ = strings.Cut(addr, ",")
				if !strings.Contains(addr, ":") {
					continue // the command has its own error for that
				}
			}
			if addr == "" || addr == samd.NoUDP || strings.HasPrefix(addr, admin.Unix) {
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

// pathValues are the help's names for values that are a path, or end in one after "=".
var pathValues = []string{"file", "directory", "path", "name=file", "name=path"}

// expandPaths puts the home directory into flags that begin with ~/: a shell does so for
// --dir ~/site-1, and not for --dir=~/site-1.
func expandPaths(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		value, _ := pflag.UnquoteUsage(f)
		if err != nil || !slices.Contains(pathValues, value) && !strings.HasPrefix(f.Value.String(), admin.Unix+"~") {
			return
		}
		if list, is := f.Value.(pflag.SliceValue); is {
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
	at := strings.Index(text, "~") // after "name=" or "unix:", if it begins a path
	if at < 0 || at > 0 && !strings.ContainsAny(text[at-1:at], "=:") {
		return text, nil
	}
	before, path := text[:at], text[at:]
	expanded, moved, err := userfile.Expand(path, ".")
	if err != nil {
		return "", wrongUse(cmd, fmt.Errorf("--%s %w", f.Name, err))
	}
	if moved != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "onelease: warning: --%s %s\n", f.Name, moved)
	}
	return before + expanded, nil
}

// secretHelp is in the help of the commands that have a secretFlags.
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

// read returns nil if no flag is set.
func (s *secretFlags) read(cmd *cobra.Command) (*keystore.Secret, error) {
	if err := atMostOne(cmd, "passphrase-file", "passphrase-fd", "identity-file"); err != nil {
		return nil, err
	}
	set := cmd.Flags().Changed
	switch {
	case set("passphrase-file"):
		return keystore.PassphraseFile(s.passphraseFile)
	case set("passphrase-fd"):
		return keystore.PassphraseFD(s.passphraseFD)
	case set("identity-file"):
		return keystore.IdentityFile(s.identityFile)
	}
	return nil, nil
}

// again returns the flags by which another command reads the same secret; "" if it was typed.
func (s *secretFlags) again() string {
	switch {
	case s.passphraseFile != "":
		return " --passphrase-file " + userfile.Quote(s.passphraseFile)
	case s.identityFile != "":
		return " --identity-file " + userfile.Quote(s.identityFile)
	}
	return ""
}

// atTerminal reports whether stdin is a terminal, where a question can be answered.
func atTerminal() bool { return term.IsTerminal(int(os.Stdin.Fd())) }

// askPassphrase prompts for the passphrase of an existing file.
func askPassphrase(cmd *cobra.Command) (*keystore.Secret, error) {
	text, err := prompt(cmd, "Passphrase of the Destination's keys: ")
	if err != nil {
		return nil, err
	}
	defer clear(text)
	return keystore.Passphrase(text)
}

// askNewPassphrase prompts for a new passphrase twice.
func askNewPassphrase(cmd *cobra.Command) (*keystore.Secret, error) {
	text, err := prompt(cmd, "New passphrase for the Destination's keys: ")
	if err != nil {
		return nil, err
	}
	defer clear(text)
	again, err := prompt(cmd, "The same again: ")
	if err != nil {
		return nil, err
	}
	defer clear(again)
	if string(text) != string(again) {
		return nil, errors.New("the two passphrases differ: nothing was made, try again")
	}
	return keystore.Passphrase(text)
}

var errInterrupted = errors.New("interrupted")

// prompt reads from the terminal without echo. After Ctrl-C the read continues until the process
// exits.
func prompt(cmd *cobra.Command, question string) ([]byte, error) {
	fd := int(os.Stdin.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return nil, fmt.Errorf("ask at the terminal: %w", err)
	}
	fmt.Fprint(cmd.ErrOrStderr(), question)
	defer fmt.Fprintln(cmd.ErrOrStderr())
	type answer struct {
		text []byte
		err  error
	}
	answered := make(chan answer, 1)
	go func() {
		text, err := term.ReadPassword(fd)
		answered <- answer{text, err}
	}()
	select {
	case a := <-answered:
		if a.err != nil {
			return nil, fmt.Errorf("read from the terminal: %w", a.err)
		}
		return a.text, nil
	case <-cmd.Context().Done():
		return nil, errors.Join(errInterrupted, term.Restore(fd, before))
	}
}
