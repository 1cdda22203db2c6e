package controlplane

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/revoke"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/raftstate"
)

// Raft's leader connects to its followers, so a balancer that it cannot reach just has no leader.
// Such a balancer asks the others. If they have a leader and list it at another address, it
// announces its own. Otherwise it reports that it is cut off, which is not a lost majority.

// A cutOff describes a balancer that the leader does not reach.
type cutOff struct {
	leader  string // empty if none was found
	reason  string
	removed bool // the others refuse this balancer
}

// addressInterval is the time between two rounds of keepAddresses.
const addressInterval = time.Second

// keepAddresses keeps this balancer's address in the cluster, and the members' addresses in its
// directory, until the node stops.
func (n *Node) keepAddresses() {
	stored := n.info.Balancers
	logged := ""
	for beat.Sleep(n.ctx, addressInterval) {
		members, _ := n.store.Members() // none once the store is closed
		self := slices.IndexFunc(members, func(m raftstate.Member) bool { return m.Self })
		hasLeader := n.store.Leader().ID != ""
		if hasLeader && self >= 0 && members[self].Addr == n.info.Address {
			n.cutOff.Store(nil)
			stored = n.storeAddresses(stored, members)
			logged = ""
			continue
		}
		err := n.announceAddress()
		if errors.Is(err, raftstate.ErrDuplicate) {
			n.fail(fmt.Errorf("%w; to add a machine, join with a new directory", err))
			return
		}
		if err != nil && n.ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			n.cfg.Logger.Warn("cannot change this balancer's address; retrying", "err", err)
		}
	}
}

// storeAddresses writes the members' addresses to the directory unless they equal stored, so that
// commands find the cluster after the machines of its first day are gone. It returns what is stored.
func (n *Node) storeAddresses(stored []string, members []raftstate.Member) []string {
	var addrs []string
	for _, m := range members {
		addrs = append(addrs, m.Addr)
	}
	if slices.Equal(addrs, stored) {
		return stored
	}
	info, err := nodedir.Read(n.cfg.Dir)
	if err == nil {
		info.Balancers = addrs
		err = info.Write(n.cfg.Dir)
	}
	if err != nil {
		n.cfg.Logger.Debug("cannot store the members' addresses", "err", err)
		return stored
	}
	return addrs
}

// announceAddress makes the leader list this balancer at its own address, if it is a member.
func (n *Node) announceAddress() error {
	ctx, cancel := context.WithTimeout(n.ctx, enterTimeout)
	defer cancel()
	if n.store.Leader().Self {
		return n.store.Move(ctx, n.info.Name, n.info.Address)
	}
	view, err := n.askOthers(ctx)
	if errors.Is(err, revoke.ErrRemoved) {
		n.cutOff.Store(&cutOff{removed: true})
		return nil
	}
	if err != nil {
		n.cutOff.Store(n.unannouncedMove())
		return nil
	}
	report := func(reason string) { n.cutOff.Store(&cutOff{leader: view.GetLeader(), reason: reason}) }
	if disk.Waited(n.cfg.Dir) > 0 {
		report("cannot be followed until this machine's disk responds")
		return nil
	}
	listed := slices.IndexFunc(view.GetMembers(), func(m *clusterpb.Member) bool { return m.GetId() == n.info.Name })
	if listed < 0 || view.GetMembers()[listed].GetAddress() == n.info.Address {
		report(fmt.Sprintf("does not reach this machine at %s: check that address, and that the port is open", n.info.Address))
		return nil // becomeMember handles a balancer that is not listed
	}
	leader, err := n.client().To(view.GetLeaderAddress())
	if err != nil {
		return err
	}
	defer leader.Close()
	_, err = leader.Enter(ctx, &clusterpb.EnterRequest{Address: n.info.Address, Voter: view.GetMembers()[listed].GetVoter()})
	switch status.Code(err) {
	case codes.OK:
		return nil
	case codes.AlreadyExists:
		return fmt.Errorf("%s is running at %s too: %w", n.info.Name, view.GetMembers()[listed].GetAddress(), raftstate.ErrDuplicate)
	}
	report(fmt.Sprintf("has not accepted this machine's new address %s: %s", n.info.Address, trimGRPC(status.Convert(err).Message())))
	return plainError(err)
}

// unannouncedMove explains that this balancer has a new address, but no leader to announce it to. It
// returns nil if the address is unchanged.
func (n *Node) unannouncedMove() *cutOff {
	members, _ := n.store.Members() // none once the store is closed
	if !slices.ContainsFunc(members, func(m raftstate.Member) bool { return m.Self && m.Addr != n.info.Address }) {
		return nil
	}
	return &cutOff{reason: "the cluster knows this machine at its old address; if most machines have changed theirs, stop all, " +
		`and run "onelease cluster recover" on each, with --member NAME=HOST:PORT for every machine`}
}

// askOthers returns the members as the leader itself lists them. The word of a follower is not
// enough, since it may not have noticed the leader's death yet.
func (n *Node) askOthers(ctx context.Context) (*clusterpb.MembersReply, error) {
	client := n.client()
	client.addrs = slices.DeleteFunc(client.addrs, func(addr string) bool { return addr == n.info.Address })
	if len(client.addrs) == 0 {
		return nil, ErrNoLeader
	}
	view, err := client.Members(ctx)
	if err != nil {
		return nil, err
	}
	if view.GetLeader() == "" || view.GetLeader() != view.GetSelf() {
		return nil, ErrNoLeader
	}
	return view, nil
}
