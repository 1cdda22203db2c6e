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

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/internal/cluster/nodedir"
	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/onelease/onelease/raftstate"
)

func backupCommand() *cobra.Command {
	var access accessFlags
	cmd := &cobra.Command{
		Use:   "backup FILE --dir DIR",
		Short: "Write the state of a running cluster to a file",
		Long: `Backup writes the leader's replicated state to a new file and verifies it. The file has
the frontends, drains, policies, LeaseSet counters, and the encrypted keys of added
Destinations. Also keep the first Destination's key file, and ca.crt and ca.key.sealed
from a balancer's directory: they are not in the backup.`,
		Example: `  onelease cluster backup onelease-$(date +%F).backup --dir b1`,
		Args:    oneArg("file"),
		RunE: func(cmd *cobra.Command, args []string) error {
			var info raftstate.BackupInfo
			err := access.commandLeader(cmd, func(ctx context.Context, leader *cluster.Conn) error {
				return writeNew(args[0], func(w io.Writer) (err error) {
					info, err = leader.BackupTo(ctx, w)
					return err
				})
			})
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "Backed up the state of cluster %s from balancer %s: entry %d, term %d.\n",
				info.Cluster, info.Node, info.Index, info.Term)
			return err
		},
	}
	access.add(cmd)
	return cmd
}

// writeNew atomically creates a file that must not exist yet.
func writeNew(path string, write func(io.Writer) error) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s already exists: give a new file", path)
	}
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	err = write(f)
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Link(f.Name(), path) // does not replace a file that another process has created in the meantime
}

func restoreCommand() *cobra.Command {
	var (
		access  accessFlags
		offline bool
	)
	cmd := &cobra.Command{
		Use:   "restore FILE --dir DIR",
		Short: "Replace the replicated state with a backup",
		Long: `Restore replaces the state of a running cluster with one of its backups. The balancers
stay members, and LeaseSet counters never go back. Unused tokens become invalid. A backup
that lacks a current Destination is refused.

If the state is lost on all balancers, stop them. Put back node.json, node.crt, node.key,
ca.crt, ca.key.sealed and destination.age of one, without raft/, and use --offline with
that directory. It then starts as a cluster of one. Invite the others again.`,
		Example: `  onelease cluster restore onelease-2030-01-31.backup --dir b1
  onelease cluster restore onelease-2030-01-31.backup --dir b1 --offline`,
		Args: oneArg("file"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := needDir(cmd); err != nil {
				return err
			}
			backup, err := readBackup(args[0])
			if err != nil {
				return err
			}
			if offline {
				return restoreOffline(cmd, access.dir, backup)
			}
			return restore(cmd, &access, args[0], backup)
		},
	}
	cmd.Flags().BoolVar(&offline, "offline", false, "restore into the directory of a stopped balancer that has no state")
	access.add(cmd)
	return cmd
}

func readBackup(path string) (*raftstate.Backup, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	backup, err := raftstate.ReadBackup(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return backup, nil
}

const restoredFormat = "Restored the backup that balancer %s made at %s.\n"

func restore(cmd *cobra.Command, access *accessFlags, path string, backup *raftstate.Backup) error {
	file, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	err = access.commandLeader(cmd, func(ctx context.Context, leader *cluster.Conn) error {
		_, err := leader.RestoreFrom(ctx, file)
		return err
	})
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), restoredFormat, backup.Node, backup.Created.UTC().Format("2006-01-02 15:04:05 MST"))
	return err
}

func restoreOffline(cmd *cobra.Command, dir string, backup *raftstate.Backup) error {
	if err := cluster.RestoreDir(dir, backup); err != nil {
		return err
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), restoredFormat+"Next:\n  onelease balancer --dir %s\n",
		backup.Node, backup.Created.UTC().Format("2006-01-02 15:04:05 MST"), userfile.Quote(dir))
	return err
}

func recoverCommand() *cobra.Command {
	var (
		dir   string
		given []string
	)
	cmd := &cobra.Command{
		Use:   "recover --dir DIR --member ID=HOST:PORT...",
		Short: "Replace the members of a cluster that has lost its majority",
		Long: `Recover is for a cluster that has permanently lost its majority, and so can neither elect
a leader nor remove members. It replaces the member list of the stopped balancer in --dir.
The list must include that balancer.

Make sure that the lost balancers never return: two clusters would sign for the same
Destination. Stop all survivors, recover the most up-to-date one as the only member, start
it, and invite the others again. Alternatively, recover each survivor with the same list.
A member may get a new address, and then listens there.

If a lost balancer could still return, wait for it instead. The last LeaseSet stays valid
for some minutes.`,
		Example: `  onelease cluster recover --dir b2 --member b2=10.0.0.2:7660
  onelease cluster recover --dir b2 --member b2=10.0.0.2:7660 --member b4=10.0.0.4:7660,non-voter`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := cmp.Or(needDir(cmd), needMember(cmd, given))
			if err != nil {
				return err
			}
			members, err := parseMembers(given)
			if err != nil {
				return wrongUse(cmd, err)
			}
			before, err := nodedir.Read(dir)
			if err != nil {
				return err
			}
			if err := cluster.Recover(dir, members); err != nil {
				return err
			}
			return printRecovered(cmd.OutOrStdout(), dir, before, members)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&dir, "dir", "", "the stopped balancer's `directory`")
	flags.StringArrayVar(&given, "member", nil, "a `member` of the recovered cluster, ID=HOST:PORT, with \",non-voter\" if it has no vote; repeatable")
	return cmd
}

// printRecovered prints the next command to run. If the balancer's address has changed, it also
// prints the --balancer flag for nodes that know only the old address.
func printRecovered(w io.Writer, dir string, before nodedir.Info, members []raftstate.Member) error {
	var names []string
	for _, m := range members {
		names = append(names, m.ID+" at "+m.Addr)
	}
	_, err := fmt.Fprintf(w, "Recovered: the members are now %s. Next:\n  onelease balancer --dir %s\n", strings.Join(names, ", "), userfile.Quote(dir))
	for _, m := range members {
		if m.ID == before.Name && m.Addr != before.Address {
			_, err = fmt.Fprintf(w, "%s was at %s. If a node or operator knows no other balancer, run it once with:\n  --balancer %s\n",
				m.ID, before.Address, m.Addr)
		}
	}
	return err
}

func needMember(cmd *cobra.Command, given []string) error {
	if len(given) == 0 {
		return wrongUse(cmd, fmt.Errorf("--member is not set: name all members of the recovered cluster, ID=HOST:PORT"))
	}
	return nil
}

func parseMembers(given []string) (members []raftstate.Member, err error) {
	for _, text := range given {
		rest, nonVoter := strings.CutSuffix(text, ",non-voter")
		id, addr, ok := strings.Cut(rest, "=")
		if !ok || id == "" || addr == "" {
			return nil, fmt.Errorf("--member %q: want ID=HOST:PORT", text)
		}
		members = append(members, raftstate.Member{ID: id, Addr: addr, Voter: !nonVoter})
	}
	return members, nil
}
