package raftstate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A Member is a node of the cluster.
type Member struct {
	ID string
	// Addr is the host:port at which the other nodes reach the member.
	Addr string
	// Voter means that the member counts toward the majority and may lead. Other members only
	// replicate the state.
	Voter bool

	// Only Store.Members sets the fields below.

	// Leader means that the member is the leader, and Self that it is the local node.
	Leader, Self bool
	// LastContact is when the member last responded while this node was the leader; zero if never.
	LastContact time.Time
	// Version is the highest command version that the member reads; 0 if unknown.
	Version uint32
	// Lag is the number of log entries that the member was missing at LastContact.
	Lag uint64
	// Heartbeat is that of the member's Preset; 0 if unknown.
	Heartbeat time.Duration
	// RoundTrip is the shortest recent round trip from this node to the member; 0 if unknown.
	RoundTrip time.Duration
}

// Members returns the cluster's members as this node knows them, or none if it has not been added
// yet. If none of them is Self, this node has been removed. A dead member has an old LastContact,
// and stays until Remove. The error is ErrClosed.
func (s *Store) Members() ([]Member, error) {
	if syncs.IsClosed(s.closing) {
		return nil, ledger.ErrClosed
	}
	leader := s.Leader()
	var members []Member
	for _, server := range s.servers() {
		members = append(members, s.memberInfo(server, leader))
	}
	return members, nil
}

func (s *Store) memberInfo(server raft.Server, leader ledger.Leader) Member {
	id := string(server.ID)
	m := Member{
		ID:     id,
		Addr:   string(server.Address),
		Voter:  server.Suffrage == raft.Voter,
		Leader: id == leader.ID,
		Self:   id == s.id,
	}

	info := s.nodeInfo(id)
	m.Version = info.version
	m.Heartbeat = info.heartbeat
	m.RoundTrip = info.roundTrip.Get()
	switch {
	case m.Self:
		m.Version = s.replica.maxVersion
		m.Heartbeat = s.heartbeatTimeout
	case leader.Self:
		m.LastContact = info.lastContact
		if last := s.raft.LastIndex(); last > info.lastLog {
			m.Lag = last - info.lastLog
		}
	}
	return m
}

// Heard returns when this node last heard from a member, or the zero time if it does not know. A leader
// hears from all members, and a follower from its leader.
func (s *Store) Heard(id string) time.Time {
	switch leader := s.Leader(); {
	case id == s.id:
		return time.Now()
	case leader.Self:
		return s.nodeInfo(id).lastContact
	case id == leader.ID:
		return s.raft.LastContact()
	}
	return time.Time{}
}

// memberAt returns the ID of the member at an address, or "" if there is none.
func memberAt(servers []raft.Server, addr string) string {
	for _, server := range servers {
		if string(server.Address) == addr {
			return string(server.ID)
		}
	}
	return ""
}

// servers returns the members in this node's latest configuration.
func (s *Store) servers() []raft.Server { return s.raft.GetConfiguration().Configuration().Servers }

func findMember(members []Member, id string) (Member, bool) {
	for _, m := range members {
		if m.ID == id {
			return m, true
		}
	}
	return Member{}, false
}

// raftConfiguration converts members to a raft.Configuration.
func raftConfiguration(members []Member) raft.Configuration {
	var c raft.Configuration
	for _, m := range members {
		suffrage := raft.Nonvoter
		if m.Voter {
			suffrage = raft.Voter
		}
		c.Servers = append(c.Servers, raft.Server{
			Suffrage: suffrage,
			ID:       raft.ServerID(m.ID),
			Address:  raft.ServerAddress(m.Addr),
		})
	}
	return c
}

// Membership changes run on the leader, one at a time, and return when a majority has committed
// them. In addition to the errors that each one names, they return ErrInvalid, ErrNotLeader,
// ErrUncertain and ErrClosed.

// BootstrapWith creates a cluster of this node and others, for automation that starts all nodes
// together. Call it on one or all of them, with the same members. It fails with ErrBootstrapped if
// there already is a state.
func (s *Store) BootstrapWith(members []Member) error {
	self, ok := findMember(members, s.id)
	if err := validMembers(members); err != nil {
		return err
	}
	if !ok || !self.Voter {
		return fmt.Errorf("bootstrap: node %q must be one of the voters: %w", s.id, ledger.ErrInvalid)
	}
	if err := s.beginCommand(); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	defer s.inFlight.Done()
	err := s.raft.BootstrapCluster(raftConfiguration(members)).Error()
	switch {
	case errors.Is(err, raft.ErrCantBootstrap), errors.Is(err, raft.ErrNotLeader):
		return fmt.Errorf("bootstrap: node %q %w; it stays in its cluster", s.id, ErrBootstrapped)
	case err != nil:
		return fmt.Errorf("bootstrap: %w: %w", ledger.ErrUncertain, err)
	}
	return nil
}

// validMembers checks names and addresses, and the conditions that raft would check.
func validMembers(members []Member) error {
	voters := 0
	ids := map[string]bool{}
	addrs := map[string]bool{}
	for _, m := range members {
		if err := ledger.ValidName("node", m.ID); err != nil {
			return err
		}
		if err := validAddr(m.Addr); err != nil {
			return err
		}
		if ids[m.ID] || addrs[m.Addr] {
			return fmt.Errorf("member %q at %s: duplicate ID or address: %w", m.ID, m.Addr, ledger.ErrInvalid)
		}
		ids[m.ID] = true
		addrs[m.Addr] = true
		if m.Voter {
			voters++
		}
	}

	if voters == 0 {
		return fmt.Errorf("%d members, none of which is a voter; there must be one: %w", len(members), ledger.ErrInvalid)
	}
	return nil
}

// catchUpPollInterval is the time between checks of whether a new member has caught up.
const catchUpPollInterval = 2 * time.Millisecond

// AddMember adds a node, which must be running at that host:port. A voter gets its vote once it has
// caught up, so that the cluster does not wait for it. If ctx is canceled before that, it remains a
// non-voting member. AddMember is idempotent. The errors are ErrUnreachable; ErrNotMember for a
// node with another ID, of another cluster, or with a conflicting state; and ErrVersion for a node
// that cannot read the state.
func (s *Store) AddMember(ctx context.Context, id, addr string, voter bool) error {
	if err := ledger.ValidName("node", id); err != nil {
		return fmt.Errorf("add member: %w", err)
	}
	if err := validAddr(addr); err != nil {
		return fmt.Errorf("add member: %w", err)
	}
	members, err := s.leaderMembers()
	if err != nil {
		return fmt.Errorf("add member %q: %w", id, err)
	}
	if existing, ok := findMember(members, id); ok {
		return s.addExisting(ctx, existing, addr, voter)
	}
	if other := memberAt(s.servers(), addr); other != "" {
		return fmt.Errorf("add member %q: address %s belongs to member %q; remove that one first: %w", id, addr, other, ledger.ErrInvalid)
	}
	if err := s.probe(ctx, id, addr); err != nil {
		return fmt.Errorf("add member %q: %w", id, err)
	}
	if err := s.changeMembership(ctx, func() raft.IndexFuture {
		return s.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(addr), 0, 0)
	}); err != nil || !voter {
		return wrapError(err, "add member %q", id)
	}
	return s.Promote(ctx, id)
}

// addExisting handles AddMember for a node that is already a member.
func (s *Store) addExisting(ctx context.Context, existing Member, addr string, voter bool) error {
	switch {
	case existing.Addr != addr:
		return fmt.Errorf("add member %q: already a member at %s, not %s; remove it first: %w", existing.ID, existing.Addr, addr, ledger.ErrInvalid)
	case existing.Voter && !voter:
		return fmt.Errorf("add member %q: already a voter; demote it: %w", existing.ID, ledger.ErrInvalid)
	case voter && !existing.Voter:
		return s.Promote(ctx, existing.ID)
	}
	return nil
}

// probe checks a node before it is added, since an unsuitable node could cost the cluster its
// majority.
func (s *Store) probe(ctx context.Context, id, addr string) error {
	if s.transport == nil {
		return nil
	}
	node, err := s.transport.Probe(ctx, addr)
	switch {
	case errors.Is(err, ErrNotMember), errors.Is(err, ledger.ErrVersion):
		return err
	case err != nil:
		return fmt.Errorf("%w: %w; start it first, with this cluster's ID", ErrUnreachable, err)
	case node.ID != id:
		return fmt.Errorf("the node at %s is %q: %w", addr, node.ID, ErrNotMember)
	case node.HasState:
		return fmt.Errorf("the node has state from another cluster, or from an earlier membership; keep its directory, and start it with a new, empty directory and without Bootstrap: %w", ErrNotMember)
	case node.Version < s.State().Version:
		return fmt.Errorf("the node reads up to version %d, but the state has version %d; upgrade it, or raise its MaxVersion: %w",
			node.Version, s.State().Version, ledger.ErrVersion)
	}
	return nil
}

// Promote gives a member a vote once it has caught up. The errors are ErrUnknownMember and
// ErrUnreachable.
func (s *Store) Promote(ctx context.Context, id string) error {
	m, err := s.member(id)
	if err != nil || m.Voter {
		return wrapError(err, "promote member %q", id)
	}
	if err := s.awaitLog(ctx, id); err != nil {
		return fmt.Errorf("promote member %q: %w", id, err)
	}
	return wrapError(s.changeMembership(ctx, func() raft.IndexFuture {
		return s.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(m.Addr), 0, 0)
	}), "promote member %q", id)
}

// awaitLog waits until the member has all log entries that exist at the time of the call.
func (s *Store) awaitLog(ctx context.Context, id string) error {
	if s.transport == nil {
		return nil // without a Transport there is no information about members
	}
	want := s.raft.LastIndex()
	ticker := time.NewTicker(catchUpPollInterval)
	defer ticker.Stop()
	for s.nodeInfo(id).lastLog < want {
		select {
		case <-ticker.C:
		case <-s.closing:
			return ledger.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("the member has not caught up: %w: %w", ErrUnreachable, context.Cause(ctx))
		}
		if !s.Leader().Self {
			return ledger.ErrNotLeader
		}
	}
	return nil
}

// Demote removes a member's vote. The errors are ErrUnknownMember, and ErrQuorum if the remaining
// voters could not commit.
func (s *Store) Demote(ctx context.Context, id string) error {
	m, err := s.member(id)
	if err == nil && m.Voter {
		err = s.checkQuorum(id)
	}
	if err != nil || !m.Voter {
		return wrapError(err, "demote member %q", id)
	}
	return wrapError(s.changeMembership(ctx, func() raft.IndexFuture { return s.raft.DemoteVoter(raft.ServerID(id), 0, 0) }), "demote member %q", id)
}

// Remove removes a member, which may be dead, or the leader itself. The removed node becomes
// idle, and must not be started with its state again. The errors are ErrUnknownMember, and
// ErrQuorum if the remaining voters could not commit.
func (s *Store) Remove(ctx context.Context, id string) error {
	if err := s.CheckRemove(id); err != nil {
		return err
	}
	return s.remove(ctx, id)
}

// CheckRemove returns the error with which Remove would refuse to remove a member, or nil.
func (s *Store) CheckRemove(id string) error {
	m, err := s.member(id)
	if err == nil && m.Voter {
		err = s.checkQuorum(id)
	}
	return wrapError(err, "remove member %q", id)
}

// ForceRemove is like Remove, but skips the quorum check: the cluster may stop until other voters
// return. The last voter cannot be removed.
func (s *Store) ForceRemove(ctx context.Context, id string) error {
	if _, err := s.member(id); err != nil {
		return fmt.Errorf("remove member %q: %w", id, err)
	}
	return s.remove(ctx, id)
}

func (s *Store) remove(ctx context.Context, id string) error {
	return wrapError(s.changeMembership(ctx, func() raft.IndexFuture { return s.raft.RemoveServer(raft.ServerID(id), 0, 0) }), "remove member %q", id)
}

// member returns the member with the given ID, if this node is the leader. The errors are
// ErrNotLeader and ErrUnknownMember.
func (s *Store) member(id string) (Member, error) {
	members, err := s.leaderMembers()
	if err != nil {
		return Member{}, err
	}
	m, ok := findMember(members, id)
	if !ok {
		return m, ErrUnknownMember
	}
	return m, nil
}

func (s *Store) leaderMembers() ([]Member, error) {
	members, err := s.Members()
	if err == nil && !s.Leader().Self {
		err = ledger.ErrNotLeader
	}
	return members, err
}

// checkQuorum returns an error unless a majority of the voters other than id respond, so that they
// could commit without id. It waits for new responses, because a voter may have died since its last.
func (s *Store) checkQuorum(id string) error {
	start := time.Now()
	ticker := time.NewTicker(catchUpPollInterval)
	defer ticker.Stop()
	for {
		members, err := s.leaderMembers()
		if err != nil {
			return err
		}
		voters, alive := s.countVoters(members, id, start)
		if alive > voters/2 {
			return nil
		}
		if voters == 0 || time.Since(start) >= s.contactTimeout() {
			return fmt.Errorf("of the %d remaining voters, %d respond: %w; start another first, or add one", voters, alive, ErrQuorum)
		}
		select {
		case <-ticker.C:
		case <-s.closing:
			return ledger.ErrClosed
		}
	}
}

// countVoters counts the voters other than except, and those of them that have responded after since.
func (s *Store) countVoters(members []Member, except string, since time.Time) (voters, alive int) {
	for _, m := range members {
		if !m.Voter || m.ID == except {
			continue
		}
		voters++
		if m.Self || s.transport == nil || m.LastContact.After(since) {
			alive++
		}
	}
	return voters, alive
}

// contactTimeout is how long a member may go without responding and still count as alive: two
// heartbeat timeouts, in which a live member responds about twenty times.
func (s *Store) contactTimeout() time.Duration { return 2 * s.heartbeatTimeout }

// changeMembership submits a membership change, and waits until the live members have received it.
func (s *Store) changeMembership(ctx context.Context, submit func() raft.IndexFuture) error {
	err := s.submitAndWait(ctx, func() raft.Future { return submit() })
	if err == nil {
		s.awaitReplication(ctx)
	}
	return err
}

// awaitReplication waits up to contactTimeout until all reachable members have the whole log. A
// member does not vote for a node that it does not know. If this node died, that might be the only electable node.
func (s *Store) awaitReplication(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.contactTimeout())
	defer cancel()
	members, _ := s.Members()
	for _, m := range members {
		if !m.Self && time.Since(m.LastContact) < s.contactTimeout() {
			s.awaitLog(ctx, m.ID) // best effort
		}
	}
}

// wrapError adds context to err. It returns nil if err is nil.
func wrapError(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf(format+": %w", append(args, err)...)
}

// errHandingOver rejects commands during a leadership transfer.
var errHandingOver = fmt.Errorf("leadership is being handed over: %w", ledger.ErrNotLeader)

// Transfer transfers the leadership to the voter id or, if id is empty, to the voter that responded
// most recently. It returns when this node knows the new leader. That takes milliseconds, during
// which commands fail with ErrNotLeader. The errors are ErrUnknownMember, ErrUnreachable, ErrQuorum
// if there is no other voter, ErrNotLeader and ErrUncertain. After an error this node may still be
// the leader.
func (s *Store) Transfer(ctx context.Context, id string) error {
	target, err := s.selectSuccessor(id)
	if err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	if target.Self {
		return nil
	}
	if err := s.handOver(ctx, target); err != nil {
		return fmt.Errorf("transfer leadership to %q: %w", target.ID, err)
	}
	return s.waitSuccessor(ctx)
}

// handOver transfers the leadership while no command is in progress. If raft v1.7.3 loses the
// leadership while it is still sending entries to the successor, it can stay in the transfer
// forever and accept no commands even when it leads again (github.com/hashicorp/raft issue 696).
// The successor must therefore have all entries beforehand.
func (s *Store) handOver(ctx context.Context, target Member) error {
	catchUpCtx, cancel := context.WithTimeout(ctx, s.contactTimeout())
	defer cancel()
	if err := s.awaitLog(catchUpCtx, target.ID); err != nil {
		return err
	}
	if err := s.pauseCommands(errHandingOver); err != nil {
		return err
	}
	defer s.resumeCommands(errHandingOver)
	if err := s.awaitLog(catchUpCtx, target.ID); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() {
		done <- s.raft.LeadershipTransferToServer(raft.ServerID(target.ID), raft.ServerAddress(target.Addr)).Error()
	}()
	select {
	case err := <-done:
		return convertError(err)
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ledger.ErrUncertain, context.Cause(ctx))
	}
}

// selectSuccessor returns the voter id or, if id is empty, the other voter that responded most
// recently.
func (s *Store) selectSuccessor(id string) (Member, error) {
	if id != "" {
		m, err := s.member(id)
		if err == nil && !m.Voter {
			err = fmt.Errorf("member %q has no vote; promote it first: %w", id, ledger.ErrInvalid)
		}
		return m, err
	}
	members, err := s.leaderMembers()
	if err != nil {
		return Member{}, err
	}
	var best Member
	for _, m := range members {
		if m.Voter && !m.Self && (best.ID == "" || m.LastContact.After(best.LastContact)) {
			best = m
		}
	}
	if best.ID == "" {
		return best, fmt.Errorf("there is no other voter: %w", ErrQuorum)
	}
	return best, nil
}

// waitSuccessor returns when there is another leader, or this node is elected again. This node
// briefly still reports itself as the leader after it has stepped down.
func (s *Store) waitSuccessor(ctx context.Context) error {
	for {
		changed := s.LeaderChanged()
		if l := s.Leader(); l.ID != "" && (!l.Self || s.raft.State() == raft.Leader) {
			return nil
		}
		select {
		case <-changed:
		case <-s.closing:
			return ledger.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("the new leader is not known yet: %w", context.Cause(ctx))
		}
	}
}

// StepDown transfers the leadership to another voter, if there is one, which avoids an election.
// Call it before Close, which stops the node as abruptly as a crash. On a follower it does nothing.
func (s *Store) StepDown(ctx context.Context) error {
	if !s.Leader().Self {
		return nil
	}
	err := s.Transfer(ctx, "")
	if errors.Is(err, ErrQuorum) || errors.Is(err, ledger.ErrNotLeader) {
		return nil
	}
	return err
}
