package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/longhaul"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/backupfile"
	"github.com/onelease/onelease/operator/keyfile"
	"github.com/onelease/onelease/raftstate"
)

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
		Long: `Restore creates --dir from a backup and its passphrase, after everything was lost. That brings
back the addresses, the sites and their plugins' data. Make sure that the lost machines never
return. Then run "onelease up" or "onelease balancer" with that directory. Restore first asks the
backup's machines, and refuses while one of them runs: to replace a machine, remove it there, and
join again.

A site whose data the backup lacks waits for that. Restore names such sites, and the clients that
each private site admits. A backup from before version 0.13 has no data, and may need --keys.

A cluster begins again with one balancer, which has the name and address of the one that made
the backup unless you give others. Invite the other machines and balancers again. Frontends and
backends that have survived keep their certificates.

With the directory of a running cluster's node, restore replaces that cluster's state. The
balancers stay members, and LeaseSet counters never go back. Unused tokens become invalid. A
backup that lacks a current site is refused.`,
		Example: `  onelease restore onelease-2030-01-31.backup --dir site-1 --passphrase-file passphrase
  onelease restore onelease-2030-01-31.backup --dir b1 --passphrase-file passphrase --address 10.0.1.1:7660
  onelease restore onelease-2030-01-31.backup --dir b1 --passphrase-file passphrase    # while the cluster runs`,
		Args: oneArg("file"),
		RunE: f.run,
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.offline, "offline", false, "restore into the directory of a stopped balancer that has its files but no state")
	flags.StringVar(&f.keys, "keys", "", "for a new directory: the first site's key `file`, if the backup lacks it")
	flags.StringVar(&f.into.Name, "name", "", "for a cluster's new directory: the balancer's `name`")
	flags.StringVar(&f.into.Address, "address", "", "for a cluster's new directory: `host:port` at which other nodes reach the balancer")
	f.secret.add(cmd)
	f.access.add(cmd)
	flags.Lookup("passphrase-file").Usage = "`file` with the backup's passphrase"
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
	defer file.Close()
	newDirFlags := []string{"keys", "name", "address"}
	if !file.IsLocked() { // the state of an older backup needs no secret
		newDirFlags = append(newDirFlags, "passphrase-file", "passphrase-fd", "identity-file")
	} else {
		if err := f.readSecrets(cmd, file); err != nil {
			return err
		}
		if _, err := file.Open(nil, f.into.Secret); err != nil {
			return startError(cmd, fmt.Errorf("%s: %w", args[0], err))
		}
	}

	backup := file.Backup
	forNewDir := slices.ContainsFunc(newDirFlags, cmd.Flags().Changed)
	switch _, err := nodedir.Read(f.access.dir); {
	case errors.Is(err, fs.ErrNotExist) || forNewDir || clustermember.IsSingle(backup):
		return f.restoreNew(cmd, file)
	case f.offline:
		return restoreOffline(cmd, f.access.dir, backup)
	}
	if backup.Origin.GetFirstSite() != "" {
		fmt.Fprintln(cmd.ErrOrStderr(), "A running cluster keeps its revision and its plugins' data.")
	}
	return restore(cmd, &f.access, file.State, backup)
}

// readSecrets does nothing if it has found a secret before, since a descriptor can be read only once.
func (f *restoreFlags) readSecrets(cmd *cobra.Command, file *backupfile.File) (err error) {
	if f.into.Secret == nil {
		f.into.Keys, f.into.Secret, err = readBackupSecrets(cmd, file, f.keys, &f.secret)
	}
	return err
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
	if err := f.readSecrets(cmd, file); err != nil {
		return err
	}
	if err := file.Restore(cmd.Context(), r); err != nil {
		return startError(cmd, err)
	}
	out := cmd.OutOrStdout()
	dir := userfile.Quote(r.Dir)
	created := backup.Created.UTC().Format("2006-01-02 15:04:05 MST")
	for _, site := range file.Data {
		for _, service := range site.Saved {
			written := plugindata.LastWrite(file.PlaceOf(site, r.Dir, service))
			fmt.Fprintf(out, "The data for %s/%s %s.\n", cmp.Or(site.Name, upprocess.MainSite), service, describeAge(backup.Created, written))
		}
	}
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
		keys, err = keyfile.Read(keyFile)
		if err != nil {
			return nil, nil, err
		}
	}

	secret, err = flags.read(cmd)
	lacksSecret := err == nil && secret == nil && file.NeedsSecret()
	if lacksSecret && (keys == nil || file.IsLocked()) && atTerminal() {
		secret, err = askPassphrase(cmd, "the backup")
	}
	return keys, secret, err
}

const restoredFormat = "Restored the backup that balancer %s made at %s.\n"

func restore(cmd *cobra.Command, access *accessFlags, state []byte, backup *raftstate.Backup) error {
	err := access.commandLeader(cmd, func(ctx context.Context, leader *controlplane.Conn) error {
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
	if err := backupfile.RestoreOffline(dir, backup); err != nil {
		return err
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), restoredFormat+"Next:\n  onelease balancer --dir %s\n",
		backup.Node, backup.Created.UTC().Format("2006-01-02 15:04:05 MST"), userfile.Quote(dir))
	return err
}
