package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/backupfile"
)

// backupFlags holds the flags of the backup command.
type backupFlags struct {
	access  accessFlags
	secret  secretFlags
	control string
}

func backupCommand() *cobra.Command {
	var f backupFlags
	cmd := &cobra.Command{
		Use:   "backup FILE --dir DIR",
		Short: "Save the sites with their keys, files and data in one encrypted file",
		Long: `Backup writes all that "onelease restore" needs to a new file, and verifies it: the keys and the
state, the sites' definition, static files and plugins, and the plugins' data. Run it on any
machine of a cluster. Each plugin with data pauses while its own machine copies that.

The whole file is encrypted, so the command needs a passphrase or an identity. At a terminal it
asks for one. If the machine's keys are encrypted, give the passphrase that it starts with.

If anything cannot be saved, such as the data on a machine that is down, the command writes the
rest, and names the gap. For separate processes it saves only the keys and the state.

Exit codes: 0 the backup is complete; 1 it has a gap, or none was made; 2 invalid usage.`,
		Example: `  onelease backup onelease-$(date +%F).backup --passphrase-file passphrase
  onelease backup site.backup --dir site-1 --identity-file identity`,
		Args: oneArg("file"),
		RunE: f.run,
	}
	f.access.add(cmd)
	f.secret.add(cmd)
	flags := cmd.Flags()
	flags.Lookup("dir").Usage = "`directory` of onelease up, or of an operator or a balancer of separate processes"
	flags.Lookup("timeout").Usage = "how long to wait for the state; the files and the data have no limit"
	flags.Lookup("passphrase-file").Usage = "`file` with the passphrase that encrypts the backup"
	flags.StringVar(&f.control, "control", "", "`path` of the control socket of onelease up, if that is not in --dir")
	return cmd
}

func (f *backupFlags) run(cmd *cobra.Command, args []string) error {
	defer cancelOnHangup(cmd)()
	if err := f.access.check(cmd); err != nil {
		return err
	}
	secret, err := f.readSecret(cmd)
	if err != nil {
		return err
	}
	began := time.Now()
	draft, err := f.collect(cmd, secret)
	if err != nil {
		return err
	}

	path := args[0]
	fetch := func(from backendprocess.DataSource, read func(*backendprocess.DataArchive) error) error {
		copying, cancel := context.WithTimeout(cmd.Context(), releaseTimeout)
		defer cancel()
		return fetchData(copying, cmd, from, func(_ context.Context, archive *backendprocess.DataArchive) error { return read(archive) })
	}
	err = writeNew(path, func(w io.Writer) error {
		return draft.Write(cmd.Context(), plugindata.SparingRoom(w, filepath.Dir(f.controlPath())), secret, fetch)
	})
	if err != nil && cmd.Context().Err() != nil {
		return errBackupInterrupted
	}
	if err != nil {
		return err
	}
	if err := verifyBackup(path, secret); err != nil {
		return err
	}

	for _, site := range draft.Data {
		if !site.HasGap && len(site.Saved) > 0 {
			recordBackup(cmd, f.controlPath(), cmp.Or(site.Name, upprocess.MainSite)+"/"+site.Saved[0], began, true)
		}
	}
	warnIfReadable(cmd, path)
	describeBackup(cmd.OutOrStdout(), draft)
	return reportGaps(cmd, path, draft.Gaps, draft.Warnings)
}

// recordBackup lets the status show a backup that is stored, as in backendprocess.RecordBackup. A failure does not harm
// the backup.
func recordBackup(cmd *cobra.Command, control, service string, began time.Time, isWhole bool) {
	ctx, cancel := context.WithTimeout(cmd.Context(), requestTimeout)
	defer cancel()
	if err := backendprocess.RecordBackup(ctx, control, service, began, isWhole); err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "Warning: onelease status will not show this backup of %s: %v.\n", service, err)
	}
}

func (f *backupFlags) readSecret(cmd *cobra.Command) (*keystore.Secret, error) {
	secret, err := f.secret.read(cmd)
	switch {
	case secret != nil || err != nil:
		return secret, err
	case atTerminal():
		return askNewPassphrase(cmd, "the backup")
	}
	return nil, wrongUse(cmd, errors.New("a backup has the sites' keys, so it must be encrypted: put a passphrase in a file with the mode 0600, and add --passphrase-file FILE"))
}

func (f *backupFlags) controlPath() string {
	return cmp.Or(f.control, backendprocess.ControlPath(f.access.dir))
}

// collect returns all of a backup but the plugins' data.
func (f *backupFlags) collect(cmd *cobra.Command, secret *keystore.Secret) (draft *backupfile.Draft, _ error) {
	_, err := nodedir.Read(f.access.dir)
	isSingle := errors.Is(err, fs.ErrNotExist)
	isMachine := isSingle || clustermember.Is(f.access.dir)
	if f.control != "" && !isMachine {
		return nil, wrongUse(cmd, errors.New("--control does not apply to a cluster: leave it out"))
	}

	var unsaved []string
	if isMachine { // first, since the state records where the plugins have saved
		unsaved = upprocess.Flush(cmd.Context(), f.controlPath())
	}

	state, err := f.askState(cmd, isSingle)
	switch {
	case err != nil:
	case isMachine:
		draft, err = backupfile.CollectMachine(cmd.Context(), state, f.access.dir, f.controlPath(), secret)
	default:
		draft, err = backupfile.CollectBalancers(state, secret)
	}

	isStopped := errors.Is(err, backendprocess.ErrNotRunning) || errors.Is(err, controlplane.ErrNotRunning)
	if isMachine && isStopped {
		return nil, fmt.Errorf("onelease up is not running in %s, and only a running one makes a backup: start it, or give the --dir that it uses", f.access.dir)
	}
	if errors.Is(err, userfile.ErrMistake) {
		return nil, usageError{err}
	}
	if err != nil {
		return nil, err
	}

	draft.Gaps = append(draft.Gaps, unsaved...)
	return draft, nil
}

// askState returns the state of a cluster, or of an "onelease up" without one.
func (f *backupFlags) askState(cmd *cobra.Command, isSingle bool) ([]byte, error) {
	if isSingle {
		ctx, cancel := context.WithTimeout(cmd.Context(), f.access.timeout)
		defer cancel()
		return upprocess.Backup(ctx, f.controlPath())
	}

	var state bytes.Buffer
	err := f.access.commandLeader(cmd, func(ctx context.Context, leader *controlplane.Conn) error {
		state.Reset()
		_, err := leader.BackupTo(ctx, &state)
		return err
	})
	return state.Bytes(), err
}

// verifyBackup reads a backup as a restore would.
func verifyBackup(path string, secret *keystore.Secret) error {
	file, err := backupfile.Read(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.Open(nil, secret); err != nil {
		return fmt.Errorf("verify %s: %w", path, err)
	}
	return nil
}

func describeBackup(w io.Writer, draft *backupfile.Draft) {
	b := draft.Backup
	fmt.Fprintf(w, "Backed up the keys and the state of %s.\n", quantity.Of(len(b.State.Added())+1, "site"))
	if draft.Manifest != nil {
		fmt.Fprintln(w, "The backup has their definition, static files and plugins.")
	}
	for _, site := range draft.Data {
		for _, service := range site.Saved {
			fmt.Fprintf(w, "It has the data of %s/%s.\n", cmp.Or(site.Name, upprocess.MainSite), service)
		}
	}
	if len(draft.Omitted) > 0 {
		fmt.Fprintf(w, "Keep these yourself:\n  %s\n", strings.Join(draft.Omitted, "\n  "))
	}
}

// reportGaps prints the warnings of a file that has been written, and fails if that lacks anything.
func reportGaps(cmd *cobra.Command, file string, gaps, warnings []string) error {
	for _, text := range warnings {
		fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %s.\n", text)
	}
	if len(gaps) > 0 {
		return fmt.Errorf("%s was written, but is incomplete:\n  %s", file, strings.Join(gaps, "\n  "))
	}
	return nil
}

// warnIfReadable reports a new file with secrets on a file system that cannot keep it private, such as exFAT.
func warnIfReadable(cmd *cobra.Command, path string) {
	info, err := statedir.Use(path, os.Stat)
	if err == nil && !userfile.IsPrivate(path, info) {
		fmt.Fprintf(cmd.ErrOrStderr(), "Warning: other users may be able to read %s, since its file system keeps no permissions.\n", path)
	}
}

// writeNew atomically creates a file that must not exist yet.
func writeNew(path string, write func(io.Writer) error) error {
	// Only the file itself gets the operator's rights, because write reads the state directory.
	asOperator := func(do func() error) error {
		_, err := statedir.Use(path, func(string) (any, error) { return nil, do() })
		return err
	}
	f, err := statedir.Use(path, func(path string) (*atomicfile.Pending, error) {
		if userfile.Exists(path) {
			return nil, fmt.Errorf("%s already exists: give a new file", path)
		}
		return atomicfile.Begin(path)
	})
	if err != nil {
		return err
	}
	defer asOperator(func() error {
		f.Close()
		return nil
	})

	if err := write(f); err != nil {
		return err
	}
	return asOperator(f.Publish)
}
