package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// fullSize is the number of voters of a group that survives the loss of one. A smaller group has one voter.
	fullSize = 3
	// changeTimeout limits a change of the members or the leader.
	changeTimeout = 10 * time.Second
)

func isVoter(s raft.Server) bool { return s.Suffrage == raft.Voter }

func votersOf(servers []raft.Server) []raft.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return !isVoter(s) })
}

func serverOn(servers []raft.Server, machine string) (s raft.Server, exists bool) {
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.Address) == machine })
	if i < 0 {
		return raft.Server{}, false
	}
	return servers[i], true
}

// isCurrent implements MemberStatus.IsCurrent.
func (m *Member) isCurrent(s raft.Server) bool {
	if s.ID == m.files.id {
		return true
	}
	f := m.transport.followers.get(s.ID)
	return f.isPresent() && f.match > 0 && f.match+maxInFlight >= m.files.tree.Head().Index
}

// SetMembers moves the group toward one to three machines, which include this one, the leader. It makes the changes that
// are possible now, and reports whether none remain. Call it every few seconds, since it also replaces a member whose
// machine has joined again with new files. A machine that does not answer is neither added nor replaced.
//
// Three members all vote, once all have caught up. Of two, only the leader votes.
func (m *Member) SetMembers(ctx context.Context, machines []string) (isSettled bool, err error) {
	machines = slices.Compact(slices.Sorted(slices.Values(machines)))
	if len(machines) > fullSize || !slices.Contains(machines, m.config.Machine) {
		return false, fmt.Errorf("members %q: want at most %d, including the leader %q", machines, fullSize, m.config.Machine)
	}
	term := m.raft.CurrentTerm()
	if !m.isLeaderIn(term) {
		return false, ErrNotLeader
	}
	goal := goal{machines: machines, ids: m.identify(ctx, machines), leader: m.files.id, isCurrent: m.isCurrent}

	m.leading.Lock()
	defer m.leading.Unlock()
	for {
		head := m.files.tree.Head()
		servers := membersOf(head).Servers
		if !slices.Equal(servers, m.servers()) { // an earlier change is under way
			return false, nil
		}

		next, isPossible := goal.nextChange(servers)
		if !isPossible {
			return goal.isReached(servers), nil
		}
		if err := m.change(ctx, term, head.MembersIndex, next); err != nil {
			return false, err
		}
	}
}

// identify returns the IDs of the members that run on some machines, as far as they answer.
func (m *Member) identify(ctx context.Context, machines []string) map[string]raft.ServerID {
	ids := map[string]raft.ServerID{m.config.Machine: m.files.id}
	for _, machine := range machines {
		if machine == m.config.Machine {
			continue
		}

		if s, isMember := serverOn(m.servers(), machine); isMember && m.transport.followers.get(s.ID).isPresent() {
			ids[machine] = s.ID
		} else if peer, err := m.transport.Probe(ctx, machine); err == nil {
			ids[machine] = raft.ServerID(peer.ID)
		}
	}
	return ids
}

// A goal is the group that SetMembers was asked for.
type goal struct {
	machines  []string
	ids       map[string]raft.ServerID // of the machines that answer
	leader    raft.ServerID
	isCurrent func(raft.Server) bool
}

// A change is one step of Raft's membership.
type change struct {
	command raft.ConfigurationChangeCommand
	server  raft.Server
}

func (g goal) isWanted(s raft.Server) bool {
	id, hasAnswered := g.ids[string(s.Address)]
	isReplaced := hasAnswered && id != s.ID
	return slices.Contains(g.machines, string(s.Address)) && !isReplaced
}

// canSpare reports whether the group has a current majority without a member's vote.
func (g goal) canSpare(servers []raft.Server, spared raft.Server) bool {
	var voters, current int
	for _, s := range votersOf(servers) {
		if s.ID == spared.ID {
			continue
		}
		voters++
		if g.isCurrent(s) {
			current++
		}
	}
	return 2*current > voters
}

func (g goal) nextChange(servers []raft.Server) (next change, isPossible bool) {
	isFull := len(g.machines) == fullSize
	for _, s := range servers {
		if s.ID == g.leader || !g.canSpare(servers, s) {
			continue
		}
		if !g.isWanted(s) {
			return change{raft.RemoveServer, s}, true
		}
		if isVoter(s) && !isFull {
			return change{raft.DemoteVoter, s}, true
		}
	}

	for _, machine := range g.machines {
		id, hasAnswered := g.ids[machine]
		if _, isMember := serverOn(servers, machine); hasAnswered && !isMember {
			return change{raft.AddNonvoter, raft.Server{ID: id, Address: raft.ServerAddress(machine)}}, true
		}
	}

	if !isFull || len(servers) != fullSize {
		return change{}, false
	}
	// A second voter alone would only add a machine that can stop the group.
	isUnready := func(s raft.Server) bool { return !g.isWanted(s) || !g.isCurrent(s) }
	nonVoter := slices.IndexFunc(servers, func(s raft.Server) bool { return !isVoter(s) })
	if nonVoter < 0 || slices.ContainsFunc(servers, isUnready) {
		return change{}, false
	}
	return change{raft.AddVoter, servers[nonVoter]}, true
}

func (g goal) isReached(servers []raft.Server) bool {
	voters := 1
	if len(g.machines) == fullSize {
		voters = fullSize
	}
	hasUnwanted := slices.ContainsFunc(servers, func(s raft.Server) bool { return !g.isWanted(s) })
	return len(servers) == len(g.machines) && len(votersOf(servers)) == voters && !hasUnwanted
}

// change commits a change, provided that the members are still those of the entry previous.
func (m *Member) change(ctx context.Context, term, previous uint64, c change) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	switch s := c.server; c.command {
	case raft.AddNonvoter:
		m.raft.AddNonvoter(s.ID, s.Address, previous, changeTimeout)
	case raft.AddVoter:
		m.raft.AddVoter(s.ID, s.Address, previous, changeTimeout)
	case raft.DemoteVoter:
		m.raft.DemoteVoter(s.ID, previous, changeTimeout)
	case raft.RemoveServer:
		m.raft.RemoveServer(s.ID, previous, changeTimeout)
	}

	err := m.awaitAsLeader(ctx, term, func() bool { return m.files.tree.Head().MembersIndex != previous })
	if err != nil {
		return fmt.Errorf("change the member on %s (%v): %w", c.server.Address, c.command, err)
	}
	m.config.Logger.Info("group changed", "machine", c.server.Address, "change", c.command)
	return nil
}

// Transfer passes the lead to the member on a machine, and returns once that leads. Stop the program and Sync first.
//
// With ErrNotCurrent, nothing has happened. Otherwise the Holder has ended, and this member may still lead after an error.
// A member without a vote gets one; the next SetMembers of either leader corrects the number of voters.
func (m *Member) Transfer(ctx context.Context, machine string) error {
	m.leading.Lock()
	defer m.leading.Unlock()

	term := m.raft.CurrentTerm()
	if !m.isLeaderIn(term) {
		return ErrNotLeader
	}
	head := m.files.tree.Head()
	target, isMember := serverOn(membersOf(head).Servers, machine)
	if !isMember || target.ID == m.files.id || !m.isCurrent(target) {
		return fmt.Errorf("transfer to %s: %w", machine, ErrNotCurrent)
	}

	if m.holder != nil {
		m.holder.end(ErrNotLeader)
	}
	if !isVoter(target) {
		if err := m.change(ctx, term, head.MembersIndex, change{raft.AddVoter, target}); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithTimeoutCause(ctx, changeTimeout, errors.New("it has not taken the lead"))
	defer cancel()
	m.raft.LeadershipTransferToServer(target.ID, target.Address)
	err := m.await(ctx, func() bool {
		_, leader := m.raft.LeaderWithID()
		return leader == target.ID
	})
	if err != nil {
		return fmt.Errorf("transfer to %s: %w", machine, err)
	}
	return nil
}
