package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/raftstate"
)

func recoverCommand() *cobra.Command {
	var (
		dir   string
		given []string
	)
	cmd := &cobra.Command{
		Use:   "recover --dir DIR [--member ID=HOST:PORT...]",
		Short: "Replace the members of a cluster that has lost its majority",
		Long: `Recover is for a cluster that has permanently lost its majority, and so can neither elect
a leader nor remove members. It replaces the member list of the stopped balancer in --dir.
The list must include that balancer. A machine of "onelease up" needs no list, and becomes
a cluster of one. Recover refuses while the old members have a leader or a majority,
but it can check only those that it reaches. A machine that is merely cut off sees no
majority either, while the others still serve: check their status first.

Make sure that the lost balancers never return: two clusters would sign for the same
Destination. Stop all survivors, recover the most up-to-date one as the only member, start
it, and invite the others again. Alternatively, recover each survivor with the same list.
A member may get a new address, and then listens there.

If a lost balancer could still return, wait for it instead. The last LeaseSet stays valid
for some minutes.`,
		Example: `  onelease cluster recover --dir site
  onelease cluster recover --dir b2 --member b2=10.0.0.2:7660
  onelease cluster recover --dir b2 --member b2=10.0.0.2:7660 --member b4=10.0.0.4:7660,non-voter`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := needDir(cmd); err != nil {
				return err
			}
			if err := needMember(cmd, dir, given); err != nil {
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
			if len(members) == 0 {
				members = []raftstate.Member{{ID: before.Name, Addr: before.Address, Voter: true}}
			}
			if err := controlplane.Recover(dir, members); err != nil {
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
	next := "onelease balancer --dir " + userfile.Quote(dir)
	for _, m := range members {
		names = append(names, m.ID+" at "+m.Addr)
		if m.ID == before.Name && clustermember.Is(dir) {
			next = fmt.Sprintf("onelease up --dir %s --cluster %s    (with its other flags, as before)\n", userfile.Quote(dir), m.Addr) +
				"Then remove each lost machine with \"onelease cluster remove NAME\", and invite new ones.\n" +
				"If onelease status says that one has a site's data, its removal gives that up.\n" +
				"If one of them had a site's live copy, \"onelease status\" then says where to put its data.\n" +
				"Visitors who were here before may need up to 11 minutes to find the site again."
		}
	}
	_, err := fmt.Fprintf(w, "Recovered: the members are now %s. Next:\n  %s\n", strings.Join(names, ", "), next)
	for _, m := range members {
		if m.ID == before.Name && m.Addr != before.Address {
			_, err = fmt.Fprintf(w, "%s was at %s. If a node or operator knows no other balancer, run it once with:\n  --balancer %s\n",
				m.ID, before.Address, m.Addr)
		}
	}
	return err
}

func needMember(cmd *cobra.Command, dir string, given []string) error {
	if len(given) == 0 && !clustermember.Is(dir) {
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
