package raftstate

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

func fillDisk(dir string) (free func()) {
	return disk.Inject(dir, func() error { return syscall.ENOSPC })
}

// stallDisk makes the node's writes wait until end is first called.
func (n *node) stallDisk() (end func()) {
	ended := make(chan struct{})
	remove := disk.Inject(n.config.Dir, func() error {
		<-ended
		return nil
	})
	return sync.OnceFunc(func() {
		remove()
		close(ended)
	})
}

// onDisks runs test on three nodes with directories and the WAN timing. The first is the leader.
func onDisks(t *testing.T, test func(t *testing.T, c *cluster, leader *Store)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork(), preset: WAN(), useDirs: true}
		defer c.close()
		c.startNodes(3, 0)
		test(t, c, c.nodes[0].store)
	})
}

// commitEpoch commits in the background, and returns a channel for the result.
func commitEpoch(s *Store, epoch uint64) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := s.Apply(context.Background(), ledger.SetEpoch(i2p.Hash{1}, epoch, "test"))
		result <- err
	}()
	return result
}

func openConns(s *Store) int {
	s.transport.stream.mu.Lock()
	defer s.transport.stream.mu.Unlock()
	return len(s.transport.stream.conns)
}

func TestLeaderWithHungDiskIsReplaced(t *testing.T) {
	onDisks(t, func(t *testing.T, c *cluster, hung *Store) {
		end := c.nodes[0].stallDisk()
		defer end()
		start := time.Now()
		if err := <-commitEpoch(hung, 1); !errors.Is(err, ledger.ErrUncertain) {
			t.Errorf("commit on the hung disk = %v, want ErrUncertain", err)
		}
		next := c.nodes[c.leader(0)].store
		testkit.Check(t, <-commitEpoch(next, 2))
		if took := time.Since(start); took > 35*time.Second {
			t.Errorf("another node has committed after %v, want at most 35 s", took)
		}

		time.Sleep(time.Minute)
		if got := hung.Leader(); got.ID != next.id || !hung.Withdrawn() || !errors.Is(hung.DiskError(), disk.ErrHung) {
			t.Errorf("hung node: leader %q, withdrawn %v, disk error %v; want %s, true and ErrHung", got.ID, hung.Withdrawn(), hung.DiskError(), next.id)
		}
		if open := openConns(hung); open > 10 {
			t.Errorf("the hung node has %d connections, want at most 10", open)
		}

		term := next.Term()
		end()
		time.Sleep(40 * time.Second)
		if epoch := hung.State().Destination(i2p.Hash{1}).Epoch; epoch != 2 || hung.Withdrawn() || hung.Term() != term {
			t.Errorf("after the repair: epoch %d, withdrawn %v, term %d; want 2, false and %d", epoch, hung.Withdrawn(), hung.Term(), term)
		}
	})
}

// TestHungLeaderWithoutAVoter has a voter that the leader cannot reach. Only if the third node hears that voter can the
// two elect a successor.
func TestHungLeaderWithoutAVoter(t *testing.T) {
	for name, isolated := range map[string]bool{"cut off from the leader": false, "cut off from all": true} {
		t.Run(name, func(t *testing.T) {
			onDisks(t, func(t *testing.T, c *cluster, hung *Store) {
				defer c.nodes[0].stallDisk()()
				c.isolate(1, isolated)
				c.network.setCut(true, nodeAddr(1), nodeAddr(0))
				commitEpoch(hung, 1)
				time.Sleep(55 * time.Second)
				if leads := hung.Leader().Self; leads != isolated || hung.Withdrawn() == isolated {
					t.Fatalf("hung node: leads %v, withdrawn %v; want %v and %v", leads, hung.Withdrawn(), isolated, !isolated)
				}
				if !isolated {
					testkit.Check(t, <-commitEpoch(c.nodes[c.leader(0)].store, 2))
				}
			})
		})
	}
}

// TestStallsCauseNoElection also checks that the leadership is confirmed during each stall.
func TestStallsCauseNoElection(t *testing.T) {
	for name, stall := range map[string]struct {
		nodes    int
		duration time.Duration
	}{"the leader": {1, 29 * time.Second}, "a majority": {2, 45 * time.Second}, "all": {3, 45 * time.Second}} {
		t.Run(name, func(t *testing.T) {
			onDisks(t, func(t *testing.T, c *cluster, leader *Store) {
				term := leader.Term()
				for epoch := range uint64(2) {
					for _, n := range c.nodes[:stall.nodes] {
						time.AfterFunc(stall.duration, n.stallDisk())
					}
					committed := commitEpoch(leader, epoch+1)
					time.Sleep(stall.duration - 2*time.Second)
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					if err := errors.Join(leader.ConfirmLeadership(ctx), <-committed); err != nil {
						t.Error(err)
					}
					cancel()
				}
				for _, n := range c.nodes {
					if n.store.Term() != term || n.store.Withdrawn() {
						t.Errorf("%s: term %d, withdrawn %v; want still %d and false", n.config.ID, n.store.Term(), n.store.Withdrawn(), term)
					}
				}
			})
		})
	}
}

// TestStalledLeaderNoticesItsIsolation checks the lease, which raft cannot do while it waits for the disk.
func TestStalledLeaderNoticesItsIsolation(t *testing.T) {
	onDisks(t, func(t *testing.T, c *cluster, leader *Store) {
		defer c.nodes[0].stallDisk()()
		commitEpoch(leader, 1)
		synctest.Wait()
		c.isolate(0, true)
		time.Sleep(blindLeaseTimeout + 2*time.Second)
		if leader.Leader().Self {
			t.Error("the isolated node still leads")
		}
	})
}

// TestLateRepliesConfirmNothing holds the followers' replies back until they have elected another leader.
func TestLateRepliesConfirmNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWANCluster(t)
		defer c.close()
		deposed := c.nodes[0].store
		release := c.network.holdReplies(nodeAddr(0))
		time.Sleep(WAN().Heartbeat / 4) // each connection now waits for a reply
		c.network.setCut(true, nodeAddr(1), nodeAddr(0))
		c.network.setCut(true, nodeAddr(2), nodeAddr(0))
		request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
		testkit.Check(t, c.nodes[1].store.transport.TimeoutNow("node-2", "node-2:7650", request, new(raft.TimeoutNowResponse)))
		c.leader(0)

		if !deposed.Leader().Self {
			t.Fatal("the first node knows of its successor, want it to believe that it leads")
		}
		time.AfterFunc(time.Millisecond, release)
		if err := deposed.ConfirmLeadership(t.Context()); !errors.Is(err, ledger.ErrNotLeader) {
			t.Errorf("ConfirmLeadership of a deposed leader = %v, want ErrNotLeader", err)
		}
	})
}

func TestMustExist(t *testing.T) {
	for name, damage := range map[string]func(dir string) error{
		"directory lost":  os.RemoveAll,
		"raft.db lost":    func(dir string) error { return os.Remove(filepath.Join(dir, dbName)) },
		"raft.db emptied": func(dir string) error { return os.Truncate(filepath.Join(dir, dbName), 0) },
	} {
		synctest.Test(t, func(t *testing.T) {
			config := Config{ID: "node-1", Dir: t.TempDir(), Logger: discardLogger}
			open(t, config).Close()
			config.MustExist = true
			open(t, config).Close()
			testkit.Check(t, damage(config.Dir))
			for range 2 { // a refused start must not leave a state behind
				if _, err := Open(config); !errors.Is(err, ErrNoState) {
					t.Fatalf("%s: Open = %v, want ErrNoState", name, err)
				}
			}
		})
	}
}

// TestMustExistAdmitsNodeThatAwaitsItsCluster restarts a node before it is added.
func TestMustExistAdmitsNodeThatAwaitsItsCluster(t *testing.T) {
	onDisks(t, func(t *testing.T, c *cluster, leader *Store) {
		n := c.addNode(false, 0)
		c.kill(3)
		n.config.MustExist = true
		testkit.Check(t, c.start(3))
		testkit.Check(t, leader.AddMember(t.Context(), nodeID(3), nodeAddr(3), true))
	})
}
