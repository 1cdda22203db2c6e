package controlplane

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/quietlog"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// In a cluster of machines the leader hands out the votes. Two voters are worse than one, because the loss
// of either ends the majority, and an election connects every voter to every other. The other members wait:
//
//	joined --> waiting --there are three or more, and a vote is free--> voting
//	              ^--- a removal leaves two, or it is down and another waits ---'
//
// A new member records and reports that it waits, which distinguishes it from one that an operator wants
// without a vote. A former voter may be down, so the leader records that as a deferral.

const (
	// awaitsVoteFile exists in the directory of a balancer that was invited as a voter, until it votes.
	awaitsVoteFile = "awaits-vote"
	// minRedundantVoters is the smallest number of voters that tolerates a failure.
	minRedundantVoters = 3
	// maxVoters is the number of voters beyond which the leader promotes no member by itself.
	maxVoters = 7
	// absentVoterTimeout is how long a voter may be down before a waiting member gets its vote.
	absentVoterTimeout = time.Minute
	// promoteTimeout is how long a member may take to catch up before its promotion is retried.
	promoteTimeout = 10 * time.Second
)

func (n *Node) awaitsVotePath() string { return filepath.Join(n.cfg.Dir, awaitsVoteFile) }

// recordAwaitedVote is called before a balancer becomes a member. If it fails, the vote is not deferred.
func (n *Node) recordAwaitedVote() {
	if n.info.Voter && os.WriteFile(n.awaitsVotePath(), nil, 0o600) == nil {
		n.awaitsVote.Store(true)
	}
}

// runsMachine reports whether this balancer is part of a machine. Only such a leader makes members wait for
// their vote; separate balancers vote as invited.
func (n *Node) runsMachine() bool { return n.cfg.Forward != nil }

// settleVotes ends this balancer's wait once it votes. While it leads, it hands out the votes.
func (n *Node) settleVotes() {
	if userfile.Exists(n.awaitsVotePath()) {
		n.awaitsVote.Store(true)
	}

	var streak quietlog.Streak // a new member must first catch up
	for beat.Sleep(n.ctx, checkInterval) {
		if n.awaitsVote.Load() && n.isVoter(n.info.Name) && os.RemoveAll(n.awaitsVotePath()) == nil {
			n.awaitsVote.Store(false)
		}
		err := n.assignVotes(n.ctx)
		if streak.Persists(err) && n.store.Leader().Self && n.ctx.Err() == nil {
			n.cfg.Logger.Warn("cannot change a member's vote; retrying", "err", err)
		}
	}
}

// assignVotes makes the changes that are due, if this balancer leads.
func (n *Node) assignVotes(ctx context.Context) error {
	if !n.store.Leader().Self {
		return nil
	}
	n.votesMu.Lock()
	defer n.votesMu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, promoteTimeout)
	defer cancel()
	if err := n.catchUp(ctx); err != nil {
		return err
	}

	if n.voters()+len(n.waitingMembers()) >= minRedundantVoters {
		if err := n.promoteWaiting(ctx); err != nil {
			return err
		}
	}
	if name := n.surplusVoter(); name != "" {
		if err := n.withdrawVote(ctx, name); err != nil {
			return err
		}
	}
	return n.pruneDeferrals(ctx)
}

// waitingMembers returns the running members that wait for their vote.
func (n *Node) waitingMembers() (names []string) {
	voters := n.voterNames()
	for _, b := range roster.OfRole(n.Nodes(), pki.Balancer) {
		if b.GetAwaitsVote() && !b.GetCannotWrite() && !slices.Contains(voters, b.GetName()) {
			names = append(names, b.GetName())
		}
	}
	return names
}

func (n *Node) promoteWaiting(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, promoteTimeout)
	defer cancel()
	for _, name := range n.waitingMembers() {
		if n.voters() >= maxVoters {
			break
		}
		if err := n.store.Promote(ctx, name); err != nil {
			return err
		}
		n.nodes.wakeUp()
		n.cfg.Logger.Info("balancer promoted", "name", name)
	}
	return nil
}

// surplusVoter returns a voter without whose vote the cluster is safer, or "".
func (n *Node) surplusVoter() string {
	members, _ := n.store.Members() // none once the store is closed
	voters := n.voters()
	hasSubstitute := voters >= maxVoters && len(n.waitingMembers()) > 0 && n.nodes.ledFor() > absentVoterTimeout
	for _, m := range members {
		switch {
		case m.Self || !m.Voter:
		case voters == 2 && isDeferred(n.store.State(), m.ID):
			return m.ID
		case hasSubstitute && time.Since(m.LastContact) > absentVoterTimeout:
			return m.ID
		}
	}
	return ""
}

// withdrawVote makes a voter wait for its vote again.
func (n *Node) withdrawVote(ctx context.Context, name string) error {
	if err := n.recordDeferral(ctx, name); err != nil {
		return err
	}
	if err := n.store.Demote(ctx, name); err != nil {
		return err
	}
	n.nodes.wakeUp()
	n.cfg.Logger.Info("balancer demoted until its vote is of use", "name", name, "voters", n.voters())
	return nil
}

// relieveOnlyVoter promotes the waiting member if the only voter is about to be removed.
func (n *Node) relieveOnlyVoter(ctx context.Context, leaving string) error {
	if n.voters() > 1 || !n.isVoter(leaving) {
		return nil
	}
	return n.promoteWaiting(ctx)
}

// checkWriters returns ErrQuorum if, without a member's vote, too few voters could write. The store counts all
// that respond, since a member reports its disk only in the list of nodes.
func (n *Node) checkWriters(leaving string) error {
	if !n.isVoter(leaving) {
		return nil
	}
	remaining := slices.DeleteFunc(n.voterNames(), func(voter string) bool { return voter == leaving })
	var full []string
	for _, b := range roster.OfRole(n.Nodes(), pki.Balancer) {
		if b.GetCannotWrite() && slices.Contains(remaining, b.GetName()) {
			full = append(full, b.GetName())
		}
	}
	if len(full) == 0 || len(remaining)-len(full) > len(remaining)/2 {
		return nil
	}
	return fmt.Errorf("of the %d remaining voters, %s cannot write: %w; free some space there first",
		len(remaining), strings.Join(full, " and "), raftstate.ErrQuorum)
}

// removeMember removes a member from Raft. If that leaves two voters, both get a deferral first, since a
// leader that removes itself does not know which of them will lead.
func (n *Node) removeMember(ctx context.Context, name string, force bool) error {
	n.votesMu.Lock()
	defer n.votesMu.Unlock()
	remaining := slices.DeleteFunc(n.voterNames(), func(voter string) bool { return voter == name })
	if n.runsMachine() && n.isVoter(name) && len(remaining) == 2 {
		for _, voter := range remaining {
			if err := n.recordDeferral(ctx, voter); err != nil {
				return err
			}
		}
	}

	if force {
		return n.store.ForceRemove(ctx, name)
	}
	return n.store.Remove(ctx, name)
}

// setVote promotes or demotes a member for an operator, whose decision ends its deferral.
func (n *Node) setVote(ctx context.Context, name string, voter bool) error {
	n.votesMu.Lock()
	defer n.votesMu.Unlock()
	if err := n.checkWriters(name); err != nil && !voter {
		return fmt.Errorf("demote member %q: %w", name, err)
	}
	if err := n.removeDeferral(ctx, name); err != nil {
		return err
	}
	if voter {
		return n.store.Promote(ctx, name)
	}
	return n.store.Demote(ctx, name)
}

func (n *Node) voterNames() (names []string) {
	members, _ := n.store.Members() // none once the store is closed
	for _, m := range members {
		if m.Voter {
			names = append(names, m.ID)
		}
	}
	return names
}

func (n *Node) isVoter(name string) bool { return slices.Contains(n.voterNames(), name) }

func isDeferred(state *ledger.State, name string) bool {
	_, deferred := state.Invites[ledger.Deferral(name).ID]
	return deferred
}

func (n *Node) recordDeferral(ctx context.Context, name string) error {
	_, err := n.store.Apply(ctx, ledger.PutInvite(ledger.Deferral(name), time.Now()))
	return err
}

func (n *Node) removeDeferral(ctx context.Context, name string) error {
	if !isDeferred(n.store.State(), name) {
		return nil
	}
	_, err := n.store.Apply(ctx, ledger.RemoveInvite(ledger.Deferral(name).ID))
	return err
}

// pruneDeferrals removes the deferrals of all but the members without a vote.
func (n *Node) pruneDeferrals(ctx context.Context) error {
	members, err := n.store.Members()
	if err != nil {
		return err
	}
	for invite := range maps.Values(n.store.State().Invites) {
		waits := func(m raftstate.Member) bool { return m.ID == invite.Name && !m.Voter }
		if invite.Kind() != ledger.KindDeferral || slices.ContainsFunc(members, waits) {
			continue
		}
		if err := n.removeDeferral(ctx, invite.Name); err != nil {
			return err
		}
	}
	return nil
}
