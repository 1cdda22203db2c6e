package cluster

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/internal/cluster/roster"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// Two voters are worse than one, because the loss of either ends the majority. In a cluster of machines,
// the second member therefore waits for its vote until there is a third. The member records and reports
// that it waits, which distinguishes it from one that an operator wants without a vote.

const (
	// awaitsVoteFile exists in the directory of a balancer that was invited as a voter, until it votes.
	awaitsVoteFile = "awaits-vote"
	// minRedundantVoters is the smallest number of voters that tolerates a failure.
	minRedundantVoters = 3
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

// defersVotes reports whether a new member must wait for its vote. Separate balancers vote as invited.
func (n *Node) defersVotes() bool {
	isMachine := n.cfg.Forward != nil
	return isMachine && n.voters() == 1
}

// settleVotes ends this balancer's wait once it votes. While it leads, it promotes the waiting members as
// soon as they are enough.
func (n *Node) settleVotes() {
	if userfile.Exists(n.awaitsVotePath()) {
		n.awaitsVote.Store(true)
	}

	for retry.Sleep(n.ctx, checkInterval) {
		if n.awaitsVote.Load() && n.isVoter(n.info.Name) && os.RemoveAll(n.awaitsVotePath()) == nil {
			n.awaitsVote.Store(false)
		}
		if !n.store.Leader().Self || n.voters()+len(n.waitingMembers()) < minRedundantVoters {
			continue
		}
		if err := n.promoteWaiting(n.ctx); err != nil && n.ctx.Err() == nil {
			n.cfg.Logger.Warn("cannot give a member its vote; retrying", "err", err)
		}
	}
}

// waitingMembers returns the running members that wait for their vote.
func (n *Node) waitingMembers() (names []string) {
	for _, b := range roster.OfRole(n.Nodes(), pki.Balancer) {
		if b.GetAwaitsVote() && !b.GetCannotWrite() && !n.isVoter(b.GetName()) {
			names = append(names, b.GetName())
		}
	}
	return names
}

func (n *Node) promoteWaiting(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, promoteTimeout)
	defer cancel()
	for _, name := range n.waitingMembers() {
		if err := n.store.Promote(ctx, name); err != nil {
			return err
		}
		n.nodes.wakeUp()
		n.cfg.Logger.Info("balancer promoted", "name", name)
	}
	return nil
}

// relieveOnlyVoter promotes the waiting member if the only voter is about to be removed.
func (n *Node) relieveOnlyVoter(ctx context.Context, leaving string) error {
	if n.voters() > 1 || !n.isVoter(leaving) {
		return nil
	}
	return n.promoteWaiting(ctx)
}

func (n *Node) isVoter(name string) bool {
	members, _ := n.store.Members() // none once the store is closed
	for _, m := range members {
		if m.ID == name {
			return m.Voter
		}
	}
	return false
}
