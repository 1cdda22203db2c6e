package controlplane

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/revoke"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate"
)

// ErrMajorityRuns means that a cluster needs no recovery, which would make two clusters sign for one
// Destination.
var ErrMajorityRuns = errors.New("recovering would split the cluster")

// Recover replaces the members of a cluster that has permanently lost its majority, in the
// directory of a stopped balancer: see raftstate.Recover. The balancer may get a new address. Recover
// first asks the old members. The errors are ErrMajorityRuns, ErrInvalid and those of package raftstate.
func Recover(dir string, members []raftstate.Member) error {
	info, err := readBalancer(dir)
	if err != nil {
		return err
	}
	for _, m := range members {
		if err := checkAddress(m.Addr); err != nil {
			return fmt.Errorf("member %q: %w", m.ID, err)
		}
	}
	if err := checkMajorityLost(dir, info, members, nil); err != nil {
		return err
	}
	if err := raftstate.Recover(filepath.Join(dir, stateName), info.Name, members); err != nil {
		return err
	}
	return saveMembers(dir, info, members)
}

// saveMembers writes the members' addresses to the node's directory.
func saveMembers(dir string, info nodedir.Info, members []raftstate.Member) error {
	info.Balancers = nil
	info.Recovered = time.Now().Unix()
	for _, m := range members {
		if m.ID == info.Name {
			info.Address = m.Addr
		}
		info.Balancers = append(info.Balancers, m.Addr)
	}
	if err := info.Write(dir); err != nil {
		return fmt.Errorf("members changed, but their addresses could not be saved: %w; run the command again", err)
	}
	return nil
}

// applyPeers saves the member addresses from a peers.json file, if an operator has put one into the
// state directory. Package raftstate applies the file when it opens the state, and rejects an
// invalid file at that point.
func applyPeers(dir string, info nodedir.Info, dial DialFunc) (nodedir.Info, error) {
	members, err := raftstate.ReadPeers(filepath.Join(dir, stateName))
	if err != nil || !slices.ContainsFunc(members, func(m raftstate.Member) bool { return m.ID == info.Name }) {
		return info, nil
	}
	if err := checkMajorityLost(dir, info, members, dial); errors.Is(err, ErrMajorityRuns) {
		return info, fmt.Errorf("remove peers.json from %s: %w", filepath.Join(dir, stateName), err)
	}
	if err := saveMembers(dir, info, members); err != nil {
		return info, err
	}
	return nodedir.Read(dir)
}

// checkMajorityLost asks the old members whether they can do without the stopped balancer in dir.
// dial may be nil.
func checkMajorityLost(dir string, info nodedir.Info, next []raftstate.Member, dial DialFunc) error {
	old, err := raftstate.ReadMembers(filepath.Join(dir, stateName), info.Name)
	if err != nil {
		return explainState(err, info.Name)
	}
	var addrs []string
	for _, m := range slices.Concat(old, next) {
		addrs = dialer.Union(addrs, []string{m.Addr})
	}
	addrs = dialer.Union(addrs, info.Balancers)
	replies, errs, err := askAll(dir, addrs, dial)
	if err != nil {
		return err
	}

	const advice = "start this one again instead, or join with a new directory"
	running := map[string]bool{}
	for i, reply := range replies {
		switch {
		case revoke.IsRemoval(errs[i]):
			return fmt.Errorf("%w: the balancer at %s is running, and %s was removed from its cluster: join with a new directory", ErrMajorityRuns, addrs[i], info.Name)
		case reply == nil, hasMembers(reply, next): // the latter has been recovered with the same list
		case reply.GetLeader() != "" && reply.GetLeader() == reply.GetSelf():
			return fmt.Errorf("%w: %s at %s leads it: %s", ErrMajorityRuns, reply.GetSelf(), addrs[i], advice)
		default:
			running[reply.GetSelf()] = true
		}
	}
	voters := slices.DeleteFunc(old, func(m raftstate.Member) bool { return !m.Voter })
	all := len(voters)
	up := len(slices.DeleteFunc(voters, func(m raftstate.Member) bool { return !running[m.ID] }))
	if up > all/2 {
		return fmt.Errorf("%w: %d of its %d voters are running: %s", ErrMajorityRuns, up, all, advice)
	}
	return nil
}

// CheckLost returns an ErrMajorityRuns if a balancer of a backup's cluster responds at one of the addresses that the
// backup or dir knows. dir is a balancer's directory of that cluster. dial may be nil.
func CheckLost(dir string, backup *raftstate.Backup, dial DialFunc) error {
	info, err := readBalancer(dir)
	if err != nil {
		return err
	}
	addrs := append(info.Balancers, backup.Origin.GetAddress())
	for _, node := range backup.State.Nodes { // earlier releases list a machine's address only for its other roles
		addrs = append(addrs, node.Address)
	}
	slices.Sort(addrs)
	addrs = slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" })
	replies, errs, err := askAll(dir, addrs, dial)
	if err != nil {
		return err
	}

	for i, reply := range replies {
		if reply.GetLeader() != "" || revoke.IsRemoval(errs[i]) {
			return userfile.Mark(fmt.Errorf(`the backup's cluster is running at %s, and a restore would split it: run "onelease cluster remove NAME" there for each lost machine, and join with a new token and a new directory`,
				addrs[i]), ErrMajorityRuns)
		}
	}
	if i := slices.IndexFunc(replies, func(r *clusterpb.MembersReply) bool { return r != nil }); i >= 0 {
		return userfile.Mark(fmt.Errorf(`%s of the backup's cluster is running at %s, with a newer state than the backup's: stop it, and run "onelease cluster recover" there instead`,
			replies[i].GetSelf(), addrs[i]), ErrMajorityRuns)
	}
	return nil
}

// askAll asks the balancers at addrs for their members, concurrently and with the certificate in dir.
func askAll(dir string, addrs []string, dial DialFunc) (replies []*clusterpb.MembersReply, errs []error, err error) {
	creds, err := pki.Load(dir)
	if err != nil {
		return nil, nil, err
	}
	client := &Client{creds: pki.Static(creds), dial: dial}
	replies, errs = make([]*clusterpb.MembersReply, len(addrs)), make([]error, len(addrs))
	var asking sync.WaitGroup
	for i, addr := range addrs {
		asking.Go(func() { replies[i], errs[i] = client.membersAt(context.Background(), addr) })
	}
	asking.Wait()
	return replies, errs, nil
}

// hasMembers reports whether a balancer lists exactly the given members.
func hasMembers(reply *clusterpb.MembersReply, members []raftstate.Member) bool {
	return len(reply.GetMembers()) == len(members) && !slices.ContainsFunc(reply.GetMembers(), func(m *clusterpb.Member) bool {
		return !slices.Contains(members, raftstate.Member{ID: m.GetId(), Addr: m.GetAddress(), Voter: m.GetVoter()})
	})
}
