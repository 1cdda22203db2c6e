package raftstate

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
	"github.com/onelease/onelease/test/switches"
)

// A chaosCluster is a cluster with random faults. Every node that considers itself the leader
// issues records, using its own clock.
type chaosCluster struct {
	*cluster
	rng  *rand.Rand
	mu   sync.Mutex
	acks []ledger.Result
}

// issue issues records on node i until ctx is done. It does not call Barrier, so that deposed
// leaders, and new leaders with an incomplete state, also try to issue.
func (c *chaosCluster) issue(ctx context.Context, i int, skew time.Duration) {
	for ctx.Err() == nil {
		time.Sleep(20 * time.Millisecond) // in virtual time
		c.cluster.mu.Lock()
		s := c.nodes[i].store
		c.cluster.mu.Unlock()
		if s == nil || !s.Leader().Self {
			continue
		}
		seq, published := s.State().Destination(ledgertest.Hash(1)).Next(time.Now().Add(skew))
		r, err := s.Apply(ctx, ledger.Issue(ledgertest.Hash(1), ledger.Record{Seq: seq, Published: published, Expires: published + 60}))
		if err == nil {
			c.mu.Lock()
			c.acks = append(c.acks, r)
			c.mu.Unlock()
		}
	}
}

// randomFaultOrRestart picks a random node. It restarts the node if it is down, and otherwise
// injects a fault.
func (c *chaosCluster) randomFaultOrRestart() {
	i, j := c.rng.IntN(len(c.nodes)), c.rng.IntN(len(c.nodes))
	switch down := c.nodes[i].store == nil; {
	case down:
		if err := c.start(i); err != nil {
			c.t.Fatal(err)
		}
	default:
		c.injectFault(i, j)
	}
}

func (c *chaosCluster) injectFault(i, j int) {
	switch c.rng.IntN(7) {
	case 0, 1:
		c.kill(i)
	case 2:
		c.isolate(i, true)
	case 3:
		c.network.setCut(true, nodeAddr(i), nodeAddr(j)) // in one direction only
	case 4:
		c.nodes[i].store.Snapshot()
	case 5:
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
		defer cancel()
		c.nodes[i].store.Transfer(ctx, "")
	default:
		c.heal()
	}
}

func (c *chaosCluster) heal() {
	for i := range c.nodes {
		c.isolate(i, false)
	}
}

// checkLogs checks that every log has all acknowledged records, and that no two records share a
// sequence number or a published time.
func (c *chaosCluster) checkLogs() {
	seqs, published := map[uint64]bool{}, map[uint32]bool{}
	for _, r := range c.acks {
		if seqs[r.Seq] || published[r.Published] {
			c.t.Fatalf("issued twice: %+v", r)
		}
		seqs[r.Seq], published[r.Published] = true, true
	}
	for i, n := range c.nodes {
		for _, r := range c.acks {
			if err := n.checkHasRecord(r); err != nil {
				c.t.Fatalf("node %d: %v", i, err)
			}
		}
		if a, b := ledgertest.Encode(c.t, n.store.State()), ledgertest.Encode(c.t, c.nodes[0].store.State()); string(a) != string(b) {
			c.t.Fatalf("the state of node %d differs from that of node 0", i)
		}
	}
}

// checkHasRecord returns an error if the node does not have the acknowledged record r.
func (n *node) checkHasRecord(r ledger.Result) error {
	d := n.store.State().Destination(ledgertest.Hash(1))
	if d.LastSeq < r.Seq || d.LastPublished < r.Published {
		return fmt.Errorf("last seq is %d, but %+v was acknowledged", d.LastSeq, r)
	}
	first, err := n.files.logs.FirstIndex()
	if err != nil || first > r.Index {
		return err // the record is only in a snapshot
	}
	entry := new(raft.Log)
	if err := n.files.logs.GetLog(r.Index, entry); errors.Is(err, raft.ErrLogNotFound) {
		return nil // an installed snapshot has replaced the entry
	} else if err != nil {
		return err
	}
	cmd, err := ledger.DecodeCommand(entry.Data)
	if err != nil {
		return err
	}
	if rs := cmd.GetIssue().GetRecords(); len(rs) != 1 || rs[0].GetSeq() != r.Seq || rs[0].GetPublishedUnix() != r.Published {
		return fmt.Errorf("log index %d holds %v, but %+v was acknowledged", r.Index, cmd, r)
	}
	return nil
}

// TestNothingIsIssuedTwiceOrLost checks that the package's guarantees hold under random node and
// link failures. Set ONELEASE_SOAK=1 to run more seeds.
func TestNothingIsIssuedTwiceOrLost(t *testing.T) {
	switches.SkipUnlessLong(t)
	seeds := 5
	if os.Getenv("ONELEASE_SOAK") != "" {
		seeds = 50
	}
	total := 0
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &chaosCluster{cluster: newCluster(t, 3), rng: rand.New(rand.NewPCG(uint64(seed), 0))}
				defer c.close()
				ctx, cancel := context.WithCancel(t.Context())
				var wg sync.WaitGroup
				for i := range c.nodes {
					wg.Go(func() { c.issue(ctx, i, time.Duration(i-1)*3*time.Second) })
				}
				for range 25 {
					time.Sleep(time.Duration(c.rng.IntN(3000)) * time.Millisecond) // in virtual time
					c.randomFaultOrRestart()
				}
				c.heal()
				for i, n := range c.nodes {
					if n.store == nil {
						if err := c.start(i); err != nil {
							t.Fatal(err)
						}
					}
				}
				c.waitReplicated()
				cancel()
				wg.Wait()
				apply(t, c.nodes[c.leader(-1)].store) // fails the test if there is no leader
				c.waitReplicated()
				c.checkLogs()
				total += len(c.acks)
			})
		})
	}
	if total < 100*seeds {
		t.Errorf("issued %d records in total, want at least %d for a meaningful test", total, 100*seeds)
	}
	t.Logf("issued %d records", total)
}

// TestLeaderThatCannotSend checks that a leader is replaced if it receives its followers' messages
// but they do not receive its own. Heartbeats are slowest to detect such one-way loss.
func TestLeaderThatCannotSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.waitReplicated()
		for i := 1; i < 3; i++ {
			c.network.setCut(true, nodeAddr(0), nodeAddr(i))
		}
		next := c.leader(0)
		apply(t, c.nodes[next].store, ledgertest.Record(1, ""))
		if c.nodes[0].store.Leader().Self {
			t.Error("the old leader still considers itself the leader")
		}
	})
}

// TestFollowerThatCannotReceive checks that a follower that can send but not receive does not
// depose the leader.
func TestFollowerThatCannotReceive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		apply(t, c.nodes[0].store, ledgertest.Record(1, ""))
		c.waitReplicated()
		term := c.nodes[0].store.raft.CurrentTerm()
		for i := range 2 {
			c.network.setCut(true, nodeAddr(i), nodeAddr(2))
		}
		c.waitReplicated()
		for i := range 2 {
			c.network.setCut(false, nodeAddr(i), nodeAddr(2))
		}
		c.waitReplicated()
		if s := c.nodes[0].store; !s.Leader().Self || s.raft.CurrentTerm() != term {
			t.Errorf("leader = %+v in term %d, want the same leader in term %d", s.Leader(), s.raft.CurrentTerm(), term)
		}
	})
}

// TestDeposedLeaderCannotIssue checks that an isolated leader cannot commit further records, and
// that its successor continues the sequence.
func TestDeposedLeaderCannotIssue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		oldLeader := c.leader(-1)
		first, err := c.nodes[oldLeader].store.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(1, "")))
		if err != nil {
			t.Fatal(err)
		}
		c.isolate(oldLeader, true)
		if _, err := c.nodes[oldLeader].store.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(2, ""))); !errors.Is(err, ledger.ErrUncertain) {
			t.Errorf("isolated leader: error %v, want ErrUncertain", err)
		}
		successor := c.leader(oldLeader)
		if err := c.nodes[successor].store.Barrier(t.Context()); err != nil {
			t.Fatal(err)
		}
		second, err := c.nodes[successor].store.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(2, "")))
		if err != nil {
			t.Fatal(err)
		}
		if second.Term <= first.Term {
			t.Errorf("the old leader had term %d and its successor has %d, want a later term", first.Term, second.Term)
		}
		c.isolate(oldLeader, false)
		c.waitReplicated()
		if got := c.nodes[oldLeader].store.State().Destination(ledgertest.Hash(1)); got.LastSeq != 2 || got.LastTerm != second.Term {
			t.Errorf("healed node has seq %d of term %d, want 2 of %d", got.LastSeq, got.LastTerm, second.Term)
		}
	})
}

func TestApplyOfCutOffLeaderEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		i := c.leader(-1)
		c.isolate(i, true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		start := time.Now()
		_, err := c.nodes[i].store.Apply(ctx, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(1, "")))
		if !errors.Is(err, ledger.ErrUncertain) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Apply on an isolated leader = %v, want both ErrUncertain and context.DeadlineExceeded", err)
		}
		if elapsed := time.Since(start); elapsed != time.Millisecond {
			t.Errorf("Apply took %v, want the context's timeout of 1ms", elapsed)
		}
	})
}

func TestFollowerNamesLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		i := c.leader(-1)
		time.Sleep(time.Second) // virtual time, until all nodes know the leader
		follower := c.nodes[(i+1)%3].store
		if got, want := follower.Leader(), (ledger.Leader{ID: nodeID(i), Addr: nodeAddr(i)}); got != want {
			t.Errorf("the follower's Leader() = %+v, want %+v", got, want)
		}
		if _, err := follower.Apply(t.Context(), ledger.RemoveFrontend("x")); !errors.Is(err, ledger.ErrNotLeader) {
			t.Errorf("Apply on a follower = %v, want ErrNotLeader", err)
		}
	})
}
