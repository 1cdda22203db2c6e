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
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/deployment/backupfile"
	"github.com/onelease/onelease/internal/app/process/backendprocess"
	"github.com/onelease/onelease/internal/app/process/clustermember"
	"github.com/onelease/onelease/internal/app/process/sitestate"
	"github.com/onelease/onelease/internal/app/process/upprocess"
	"github.com/onelease/onelease/internal/cluster/nodedir"
	"github.com/onelease/onelease/internal/lib/atomicfile"
	"github.com/onelease/onelease/internal/lib/longhaul"
	"github.com/onelease/onelease/internal/lib/quantity"
	"github.com/onelease/onelease/internal/lib/statedir"
	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/onelease/onelease/raftstate"
)

func backupCommand() *cobra.Command {
	var (
		access  accessFlags
		secret  secretFlags
		control string
	)
	cmd := &cobra.Command{
		Use:   "backup FILE --dir DIR",
		Short: "Write the state of running sites or of a cluster to a file",
		Long: `Backup writes the state of "onelease up" or of a cluster to a new file, and verifies it. The
file has the drains, policies and LeaseSet counters, a cluster's CA, and the keys of all sites but
the first. The first site's keys encrypt the other keys.

With a passphrase or an identity, a backup of "onelease up" also has those keys, and the sites'
definition, static files and plugins, all encrypted. "onelease setup --restore" needs nothing else.
Without one, a machine that follows revisions adds all but the keys, and does not encrypt that.
Services that only flags such as --site define are never backed up, and neither are their files.

The command ends with a list of what the backup lacks. "onelease plugin backup" saves the data
of a plugin.`,
		Example: `  onelease backup onelease-$(date +%F).backup --dir site-1
  onelease backup everything.backup --passphrase-file passphrase`,
		Args: oneArg("file"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := access.check(cmd); err != nil {
				return err
			}
			passphrase, err := secret.read(cmd)
			if err != nil {
				return err
			}
			file, err := backupState(cmd, &access, control)
			if err != nil {
				return err
			}
			if err := file.Collect(cmd.Context(), cmp.Or(control, backendprocess.ControlPath(access.dir)), passphrase); err != nil {
				return startError(cmd, err)
			}

			if err := writeNew(args[0], file.Write); err != nil {
				return err
			}
			if _, err := backupfile.Read(args[0]); err != nil {
				return err
			}
			warnIfReadable(cmd, args[0])
			return describeBackup(cmd.OutOrStdout(), file)
		},
	}
	access.add(cmd)
	secret.add(cmd)
	cmd.Flags().Lookup("dir").Usage = "`directory` of onelease up, or of an operator or a balancer of a cluster"
	cmd.Flags().StringVar(&control, "control", "", "`path` of the control socket of onelease up, if that is not in --dir")
	return cmd
}

// backupState returns the state of a cluster, or of an "onelease up" without one.
func backupState(cmd *cobra.Command, access *accessFlags, control string) (*backupfile.File, error) {
	if _, err := nodedir.Read(access.dir); errors.Is(err, fs.ErrNotExist) {
		return backupSingle(cmd, access, cmp.Or(control, backendprocess.ControlPath(access.dir)))
	}
	if control != "" && !clustermember.Is(access.dir) {
		return nil, wrongUse(cmd, errors.New("--control does not apply to a cluster: leave it out"))
	}

	var state bytes.Buffer
	err := access.commandLeader(cmd, func(ctx context.Context, leader *cluster.Conn) error {
		state.Reset()
		_, err := leader.BackupTo(ctx, &state)
		return err
	})
	if errors.Is(err, cluster.ErrNotRunning) && clustermember.Is(access.dir) {
		return nil, errStoppedForBackup(access.dir)
	}
	if err != nil {
		return nil, err
	}
	return backupfile.New(state.Bytes())
}

func errStoppedForBackup(dir string) error {
	return fmt.Errorf("onelease up is not running in %s, and only a running one makes a backup: start it, or give the --dir that it uses", dir)
}

// backupSingle backs up the "onelease up" process at a control socket.
func backupSingle(cmd *cobra.Command, access *accessFlags, control string) (*backupfile.File, error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), access.timeout)
	defer cancel()
	state, err := upprocess.Backup(ctx, control)
	if errors.Is(err, backendprocess.ErrNotRunning) {
		return nil, errStoppedForBackup(access.dir)
	}
	if err != nil {
		return nil, err
	}
	return backupfile.New(state)
}

func describeBackup(w io.Writer, file *backupfile.File) error {
	if b := file.Backup; clustermember.IsSingle(b) {
		fmt.Fprintf(w, "Backed up %s.\n", quantity.Of(len(b.State.Destinations), "site"))
	} else {
		fmt.Fprintf(w, "Backed up the state of cluster %s from balancer %s: entry %d, term %d.\n", b.Cluster, b.Node, b.Index, b.Term)
	}
	if file.Manifest != nil {
		fmt.Fprintln(w, "It has the sites' definition, with their static files and plugins.")
	}
	if file.ExposesSettings() {
		fmt.Fprintln(w, "Any secrets in the settings are readable in it; --passphrase-file encrypts them.")
	}
	_, err := fmt.Fprintf(w, "It lacks:\n  %s\n", strings.Join(file.Lacks(), "\n  "))
	return err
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

// restoreFlags holds the flags of the restore command.
type restoreFlags struct {
	access  accessFlags
	offline bool
	keys    string
	secret  secretFlags
	into    clustermember.Restoration
}

func restoreCommand() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore FILE --dir DIR",
		Short: "Restore a backup into a new directory, or into a running cluster",
		Long: `Restore creates --dir from a backup and the first site's key file or the passphrase, after
everything was lost. Make sure that the lost machines never return. Then run "onelease up" or
"onelease balancer" with that directory. Restore first asks the backup's machines, and refuses
while one of them runs: to replace a machine, remove it there, and join again.

The data of plugins comes from "onelease plugin backup". Restore prints the directories that it
leaves empty, and the clients that each private site admits.

A cluster begins again with one balancer, which has the name and address of the one that made
the backup unless you give others. Invite the other machines and balancers again. Frontends and
backends that have survived keep their certificates.

With the directory of a running cluster's node, restore replaces that cluster's state. The
balancers stay members, and LeaseSet counters never go back. Unused tokens become invalid. A
backup that lacks a current site is refused.`,
		Example: `  onelease restore onelease-2030-01-31.backup --dir site-1 --keys site.dat
  onelease restore onelease-2030-01-31.backup --dir b1 --passphrase-file passphrase --address 10.0.1.1:7660
  onelease restore onelease-2030-01-31.backup --dir b1    # while the cluster runs`,
		Args: oneArg("file"),
		RunE: f.run,
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.offline, "offline", false, "restore into the directory of a stopped balancer that has its files but no state")
	flags.StringVar(&f.keys, "keys", "", "for a new directory: the first site's private key `file`")
	flags.StringVar(&f.into.Name, "name", "", "for a cluster's new directory: the balancer's `name`")
	flags.StringVar(&f.into.Address, "address", "", "for a cluster's new directory: `host:port` at which other nodes reach the balancer")
	f.secret.add(cmd)
	f.access.add(cmd)
	flags.Lookup("dir").Usage = "new `directory`, or that of a cluster's operator or balancer"
	return cmd
}

func (f *restoreFlags) run(cmd *cobra.Command, args []string) error {
	if err := needDir(cmd); err != nil {
		return err
	}
	file, err := backupfile.Read(args[0])
	if err != nil {
		return err
	}
	backup := file.Backup
	forNewDir := slices.ContainsFunc([]string{"keys", "name", "address", "passphrase-file", "passphrase-fd", "identity-file"}, cmd.Flags().Changed)
	switch _, err := nodedir.Read(f.access.dir); {
	case errors.Is(err, fs.ErrNotExist) || forNewDir || clustermember.IsSingle(backup):
		return f.restoreNew(cmd, file)
	case f.offline:
		return restoreOffline(cmd, f.access.dir, backup)
	}
	if file.Manifest != nil || file.Sealed != nil {
		fmt.Fprintln(cmd.ErrOrStderr(), "A running cluster keeps its revision; onelease apply changes that.")
	}
	return restore(cmd, &f.access, file.State, backup)
}

// restoreNew creates a directory from a backup.
func (f *restoreFlags) restoreNew(cmd *cobra.Command, file *backupfile.File) (err error) {
	r := &f.into
	backup := file.Backup
	if r.Name != backup.Node {
		if err := checkNewName(cmd, r.Name); err != nil {
			return err
		}
	}

	r.Dir = f.access.dir
	r.Dial = longhaul.Dial
	r.Keys, r.Secret, err = readBackupSecrets(cmd, file, f.keys, &f.secret)
	if err != nil {
		return err
	}
	if err := file.Restore(r); err != nil {
		return startError(cmd, err)
	}
	out := cmd.OutOrStdout()
	dir := userfile.Quote(r.Dir)
	created := backup.Created.UTC().Format("2006-01-02 15:04:05 MST")
	needs := "your routers and services"
	secretArgs := either(r.Secret != nil, f.secret.args(), "")
	if file.Manifest != nil {
		needs = "your routers"
		dir += " --follow-revisions"
	}
	if clustermember.IsSingle(backup) {
		printRestoreNotes(out, file.Notes(r))
		_, err = fmt.Fprintf(out, "Restored the backup of %s. Next, with %s:\n  onelease up --dir %s\n", created, needs, dir)
		return err
	}
	fmt.Fprintf(out, restoredFormat, backup.Node, created)
	fmt.Fprintf(out, "The restored machine is named %s.\n", r.Name)
	if r.NewCA {
		fmt.Fprintln(out, "The backup lacks the cluster's CA, so there is a new one: all other nodes must join again.")
	}
	printRestoreNotes(out, file.Notes(r))
	switch {
	case backup.Origin.GetFirstSite() != "" || file.Manifest != nil:
		_, err = fmt.Fprintf(out, "Next, with %s:\n  onelease up --dir %s --cluster %s%s\n", needs, dir, r.Address, secretArgs)
	case r.Secret == nil:
		_, err = fmt.Fprintf(out, "Next:\n  onelease balancer --dir %[1]s\n  onelease cluster unlock --dir %[1]s --keys %s\n", dir, userfile.Quote(f.keys))
	default:
		_, err = fmt.Fprintf(out, "Next:\n  onelease balancer --dir %s%s\n", dir, f.secret.args())
	}
	return err
}

func printRestoreNotes(w io.Writer, notes []string) {
	for _, note := range notes {
		fmt.Fprintln(w, "Note:", note)
	}
}

// readBackupSecrets returns what the flags offer to open a backup, or else asks for its passphrase.
func readBackupSecrets(cmd *cobra.Command, file *backupfile.File, keyFile string, flags *secretFlags) (keys *i2p.Keys, secret *keystore.Secret, err error) {
	if keyFile != "" {
		keys, err = readKeys(keyFile)
		if err != nil {
			return nil, nil, err
		}
	}

	secret, err = flags.read(cmd)
	hasNothing := err == nil && keys == nil && secret == nil
	if hasNothing && file.HasKeys() && atTerminal() {
		secret, err = askPassphrase(cmd)
	}
	return keys, secret, err
}

const restoredFormat = "Restored the backup that balancer %s made at %s.\n"

func restore(cmd *cobra.Command, access *accessFlags, state []byte, backup *raftstate.Backup) error {
	err := access.commandLeader(cmd, func(ctx context.Context, leader *cluster.Conn) error {
		_, err := leader.RestoreFrom(ctx, state)
		return err
	})
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), restoredFormat, backup.Node, backup.Created.UTC().Format("2006-01-02 15:04:05 MST"))
	return err
}

func restoreOffline(cmd *cobra.Command, dir string, backup *raftstate.Backup) error {
	if _, err := raftstate.HasState(filepath.Join(dir, sitestate.RaftName)); err != nil { // such as a balancer that still runs there
		return err
	}
	if err := cluster.CheckLost(dir, backup, nil); err != nil {
		return err
	}
	if err := cluster.RestoreDir(dir, backup); err != nil {
		return err
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), restoredFormat+"Next:\n  onelease balancer --dir %s\n",
		backup.Node, backup.Created.UTC().Format("2006-01-02 15:04:05 MST"), userfile.Quote(dir))
	return err
}
