package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/backupfile"
	"github.com/onelease/onelease/operator/manage"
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
machine of a cluster. A plugin pauses while its machine copies its data, unless that is replicated.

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
	err = backupfile.WriteNew(path, func(w io.Writer) error {
		return draft.Write(cmd.Context(), plugindata.SparingRoom(w, filepath.Dir(f.target().Socket())), secret, fetch)
	})
	if err != nil && cmd.Context().Err() != nil {
		return errBackupInterrupted
	}
	if err != nil {
		return err
	}
	if err := backupfile.Verify(path, secret); err != nil {
		return err
	}

	for _, site := range draft.Data {
		if !site.HasGap && len(site.Saved) > 0 {
			recordBackup(cmd, f.target().Socket(), cmp.Or(site.Name, upprocess.MainSite)+"/"+site.Saved[0], began, true)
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

func (f *backupFlags) target() manage.Target { return f.access.target(f.control) }

// collect returns all of a backup but the plugins' data.
func (f *backupFlags) collect(cmd *cobra.Command, secret *keystore.Secret) (*backupfile.Draft, error) {
	if f.control != "" && !backupfile.IsMachine(f.access.dir) {
		return nil, wrongUse(cmd, errors.New("--control does not apply to a cluster: leave it out"))
	}
	draft, err := backupfile.Collect(cmd.Context(), f.target(), secret)
	if errors.Is(err, userfile.ErrMistake) {
		return nil, usageError{err}
	}
	return draft, err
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
