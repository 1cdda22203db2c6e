package raftstate

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
)

// TestMissedPromotion checks that a majority elects a leader, although the only member that has
// the whole log is no voter as far as the others know.
func TestMissedPromotion(t *testing.T) {
	for _, tt := range []struct {
		name   string
		voters int
		absent []int // the members that miss the promotion
		dead   []int // the members that die after it
	}{
		{name: "third voter", voters: 2, absent: []int{1}, dead: []int{0}},
		{name: "fifth voter", voters: 4, absent: []int{2, 3}, dead: []int{0, 1}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, tt.voters)
				defer c.close()
				promoted := c.addNonVoter()
				for _, i := range tt.absent {
					c.isolate(i, true)
				}
				c.promote(promoted)

				for _, i := range tt.dead {
					c.kill(i)
				}
				for _, i := range tt.absent {
					c.isolate(i, false)
				}
				if leader := c.leader(0); leader != promoted {
					t.Fatalf("node %d is the leader, want node %d, which has the whole log", leader, promoted)
				}
				apply(t, c.nodes[promoted].store, ledgertest.Record(2, ""))
			})
		})
	}
}

// TestMissedDemotion checks that a member that does not know of its demotion gets no vote.
func TestMissedDemotion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.isolate(2, true)
		if err := c.nodes[0].store.Demote(t.Context(), nodeID(2)); err != nil {
			t.Fatal(err)
		}
		c.kill(0)
		c.isolate(2, false)
		c.wantNoLeader(time.Minute)
	})
}

// TestNoVoteForAFormerMember checks that a recovered node does not help a member of its old cluster
// to a majority, although that one has the longer log.
func TestNoVoteForAFormerMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork(), useDirs: true}
		c.startNodes(3, 0)
		defer c.close()
		c.kill(2)
		apply(t, c.nodes[0].store, ledgertest.Record(1, ""))
		c.kill(0)

		// The second voter is missing, so that the recovered node has no leader.
		recovered := []Member{{ID: nodeID(2), Addr: nodeAddr(2), Voter: true}, {ID: nodeID(3), Addr: nodeAddr(3), Voter: true}}
		if err := Recover(c.nodes[2].config.Dir, nodeID(2), recovered); err != nil {
			t.Fatal(err)
		}
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		c.wantNoLeader(time.Minute)
	})
}

// TestRecoverAfterMissedChange checks the way out of the two cases in which a running majority has
// no leader.
func TestRecoverAfterMissedChange(t *testing.T) {
	for _, tt := range []struct {
		name   string
		voters int
		// change cuts node 1 off, changes the members, and returns the node that is up to date.
		change func(c *cluster) int
	}{
		{"a member joined", 3, func(c *cluster) int {
			c.isolate(1, true)
			joined := c.addNonVoter()
			c.promote(joined)
			if err := c.nodes[0].store.Remove(c.t.Context(), nodeID(2)); err != nil {
				c.t.Fatal(err)
			}
			c.kill(2)
			c.kill(0)
			return joined
		}},
		{"the leader gave up its vote", 2, func(c *cluster) int {
			apply(c.t, c.nodes[0].store, ledgertest.Record(1, ""))
			c.isolate(1, true)
			// Demote would refuse, unless the contact were lost just after its check.
			if err := c.nodes[0].store.raft.DemoteVoter(raft.ServerID(nodeID(0)), 0, 0).Error(); err == nil {
				c.t.Fatal("the demotion was committed without the remaining voter")
			}
			return 0
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &cluster{t: t, network: newNetwork(), useDirs: true}
				c.startNodes(tt.voters, 0)
				defer c.close()
				c.waitReplicated()
				latest := tt.change(c)
				c.isolate(1, false)
				c.wantNoLeader(time.Minute)

				c.close()
				alone := []Member{{ID: nodeID(latest), Addr: nodeAddr(latest), Voter: true}}
				if err := Recover(c.nodes[latest].config.Dir, nodeID(latest), alone); err != nil {
					t.Fatal(err)
				}
				if err := c.start(latest); err != nil {
					t.Fatal(err)
				}
				waitLeader(t, c.nodes[latest].store)
				apply(t, c.nodes[latest].store, ledgertest.Record(2, ""))
			})
		})
	}
}

// promote makes node i a voter. Node 0 must be the leader.
func (c *cluster) promote(i int) {
	c.t.Helper()
	// Raft sends a promotion before it counts the new voter's acks, so it may ignore one that arrives
	// instantly. The next command then commits both.
	promotion := make(chan error, 1)
	go func() { promotion <- c.nodes[0].store.Promote(c.t.Context(), nodeID(i)) }()
	time.Sleep(100 * time.Millisecond)
	apply(c.t, c.nodes[0].store, ledgertest.Record(1, ""))
	if err := <-promotion; err != nil {
		c.t.Fatal(err)
	}
}

// addNonVoter adds a member without a vote, and returns its index.
func (c *cluster) addNonVoter() int {
	c.t.Helper()
	i := len(c.nodes)
	c.addNode(false, 0)
	if err := c.nodes[0].store.AddMember(c.t.Context(), nodeID(i), nodeAddr(i), false); err != nil {
		c.t.Fatal(err)
	}
	return i
}

// wantNoLeader fails the test if a running node becomes the leader within d.
func (c *cluster) wantNoLeader(d time.Duration) {
	c.t.Helper()
	for start := time.Now(); time.Since(start) < d; time.Sleep(10 * time.Millisecond) {
		for i, n := range c.nodes {
			if n.store != nil && n.store.Leader().Self {
				c.t.Fatalf("node %d is the leader, want none", i)
			}
		}
	}
}
