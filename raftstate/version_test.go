package raftstate

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
	"github.com/onelease/onelease/raftstate/statepb"
	"github.com/onelease/onelease/test/switches"
)

// An issuer issues records on the current leader until its context is done.
type issuer struct {
	c        *cluster
	interval time.Duration
	acks     []ledger.Result
}

func (i *issuer) run(ctx context.Context) {
	for ctx.Err() == nil {
		i.c.mu.Lock()
		var leader *Store
		for _, n := range i.c.nodes {
			if n.store != nil && n.store.Leader().Self {
				leader = n.store
			}
		}
		i.c.mu.Unlock()
		if leader != nil && leader.Barrier(ctx) == nil {
			i.issue(ctx, leader)
		}
		time.Sleep(i.interval) // virtual time advances only while goroutines are blocked
	}
}

func (i *issuer) issue(ctx context.Context, leader *Store) {
	seq, published := leader.State().Destination(ledgertest.Hash(1)).Next(time.Now())
	r, err := leader.Apply(ctx, ledger.Issue(ledgertest.Hash(1), ledger.Record{Seq: seq, Published: published, Expires: published + 60}))
	if err == nil {
		i.acks = append(i.acks, r)
	}
}

// check checks that the acknowledged records are in increasing order and that s includes them.
func (i *issuer) check(s *ledger.State) {
	i.c.t.Helper()
	last := ledger.Result{}
	for _, r := range i.acks {
		if r.Seq <= last.Seq || r.Published <= last.Published || r.Term < last.Term {
			i.c.t.Fatalf("issued %+v after %+v, want increasing seq, published time and term", r, last)
		}
		last = r
	}
	if d := s.Destination(ledgertest.Hash(1)); len(i.acks) == 0 || d.LastSeq < last.Seq || d.LastPublished < last.Published {
		i.c.t.Fatalf("issued %d records, the last being %+v; state has %+v, want it to include that record", len(i.acks), last, d)
	}
}

// versionInLogs returns the highest command version in the logs of all nodes, which must be
// stopped.
func (c *cluster) versionInLogs() uint32 {
	c.t.Helper()
	highest := uint32(0)
	for _, n := range c.nodes {
		config := n.config
		f, err := config.openFiles(newRaftLogger(discardLogger))
		if err != nil {
			c.t.Fatal(err)
		}
		last, _ := f.logs.LastIndex()
		for i := uint64(1); i <= last; i++ {
			var entry raft.Log
			if f.logs.GetLog(i, &entry) == nil && entry.Type == raft.LogCommand {
				cmd, _ := ledger.DecodeCommand(entry.Data)
				highest = max(highest, cmd.GetVersion())
			}
		}
		f.close()
	}
	return highest
}

// TestRollingUpgrade upgrades a cluster node by node while it issues records. It checks that
// nothing is lost, that no node fails, and that the new version is written only once all nodes can
// read it.
func TestRollingUpgrade(t *testing.T) {
	switches.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork(), useDirs: true}
		defer c.close()
		c.startNodes(3, 1)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		traffic := &issuer{c: c, interval: 200 * time.Millisecond}
		done := make(chan struct{})
		go func() { traffic.run(ctx); close(done) }()
		for i := range c.nodes {
			leader := c.nodes[c.leader(-1)].store
			_, err := leader.Apply(t.Context(), ledger.PutPolicy(ledgertest.Hash(1), ledgertest.FullPolicy))
			if !errors.Is(err, ledger.ErrVersion) || (!strings.Contains(err.Error(), "upgrade") && !strings.Contains(err.Error(), "start that node")) {
				t.Errorf("with %d of 3 upgraded: error %v, want ErrVersion with a hint", i, err)
			}
			if err := leader.EnsureGeneration(t.Context(), time.Now()); err != nil || leader.State().Generation != 0 || leader.State().Version != 1 {
				t.Errorf("with %d of 3 upgraded: generation %d, version %d, err %v; want 0, 1, nil", i, leader.State().Generation, leader.State().Version, err)
			}
			c.kill(i)
			c.nodes[i].config.MaxVersion = 0
			if err := c.start(i); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second) // in virtual time
		}
		c.waitReplicated()
		leader := c.nodes[c.leader(-1)].store
		if err := leader.EnsureGeneration(t.Context(), time.Now()); err != nil || leader.State().Generation == 0 || leader.WriteVersion() != 2 {
			t.Errorf("after the upgrade: generation %d, version %d, err %v; want non-zero, 2, nil", leader.State().Generation, leader.WriteVersion(), err)
		}
		cancel()
		<-done
		c.waitReplicated()
		for i, n := range c.nodes {
			if n.store.Err() != nil || n.store.State().Version != 2 {
				t.Errorf("node %d has version %d and error %v, want 2 and nil", i, n.store.State().Version, n.store.Err())
			}
			traffic.check(n.store.State())
		}
	})
}

func TestMaxVersionKeepsTheOldFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork(), useDirs: true}
		defer c.close()
		c.startNodes(1, 0)
		c.kill(0)
		c.nodes = nil
		c.startNodes(2, 1)
		c.addNode(false, 0)
		leader := c.nodes[0].store
		if err := leader.AddMember(t.Context(), nodeID(2), nodeAddr(2), true); err != nil {
			t.Fatal(err)
		}
		if err := leader.Transfer(t.Context(), nodeID(2)); err != nil {
			t.Fatal(err)
		}
		leader = c.nodes[2].store
		waitLeader(t, leader)
		apply(t, leader, ledgertest.Records(1, 5)...)
		_, err := leader.Apply(t.Context(), ledger.RemoveInvite("x"))
		if !errors.Is(err, ledger.ErrVersion) || (!strings.Contains(err.Error(), `"node-0"`) && !strings.Contains(err.Error(), `"node-1"`)) {
			t.Errorf("Apply of a version 2 command = %v, want ErrVersion naming a node that is limited to version 1", err)
		}
		if err := leader.Snapshot(); err != nil {
			t.Fatal(err)
		}
		c.close()
		if v := c.versionInLogs(); v != 1 {
			t.Errorf("highest version in the logs = %d, want 1", v)
		}
		c.nodes[2].config.MaxVersion = 1
		if err := c.start(2); err != nil {
			t.Errorf("restarting with MaxVersion 1: %v", err)
		}
	})
}

func TestOldNodeRefusesNewLogAndSnapshot(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			s := open(t, Config{Dir: dir})
			if err := s.EnsureGeneration(t.Context(), time.Now()); err != nil {
				t.Fatal(err)
			}
			if snapshot {
				if err := s.Snapshot(); err != nil {
					t.Fatal(err)
				}
			}
			s.Close()
			if snapshot {
				truncateLog(t, dir, 100)
			}
			_, err := Open(Config{ID: "node-1", Dir: dir, MaxVersion: 1, Logger: discardLogger})
			if !errors.Is(err, ledger.ErrVersion) || !strings.Contains(err.Error(), "upgrade") || errors.Is(err, ledger.ErrCorrupt) {
				t.Errorf("snapshot %v: error %v, want ErrVersion with a hint", snapshot, err)
			}
		})
	}
}

// TestNodeStopsAtAnUnknownVersion checks that a node stops at a command that it cannot read. If it
// skipped the command, its state would diverge from that of the others, and it could become the
// leader with that state.
func TestNodeStopsAtAnUnknownVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		for i, maxVersion := range []uint32{1, ledger.Version} {
			c.addNode(false, maxVersion)
			if err := c.nodes[0].store.AddMember(t.Context(), nodeID(i+1), nodeAddr(i+1), true); err != nil {
				t.Fatal(err)
			}
		}
		apply(t, c.nodes[0].store, ledgertest.Record(1, ""))
		c.waitReplicated()
		infos := c.nodes[0].store.transport.nodeInfos // pretend that node 1 reported a wrong version
		infos.update(nodeID(1), func(c *nodeInfo) { c.version = ledger.Version })
		if _, err := c.nodes[0].store.Apply(t.Context(), ledger.SetGeneration(1)); err != nil {
			t.Fatal(err)
		}
		apply(t, c.nodes[0].store, ledgertest.Record(2, ""))
		oldNode := c.nodes[1].store
		<-oldNode.Failed()
		c.waitReplicated()
		if oldNode.State().Destination(ledgertest.Hash(1)).LastSeq != 1 || oldNode.State().Generation != 0 {
			t.Errorf("state of the stopped node = %+v, want seq 1 and generation 0", oldNode.State())
		}
		_, err := oldNode.Apply(t.Context(), ledger.RemoveFrontend("x"))
		if !errors.Is(err, ledger.ErrVersion) || !strings.Contains(err.Error(), "upgrade this program") || !errors.Is(oldNode.Err(), ledger.ErrVersion) {
			t.Errorf("Apply = %v, Err = %v; want ErrVersion with a hint", err, oldNode.Err())
		}
		if err := oldNode.Snapshot(); err == nil {
			t.Error("Snapshot on the stopped node succeeded, want an error")
		}
		c.kill(2) // leaves only node 0, which is not a majority
		if _, err := c.nodes[0].store.Apply(t.Context(), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(3, ""))); !errors.Is(err, ledger.ErrUncertain) {
			t.Errorf("Apply with only the stopped node as a follower = %v, want ErrUncertain: the stopped node must not count towards the majority", err)
		}
		c.waitReplicated()
		if oldNode.Leader().Self {
			t.Error("the stopped node is the leader")
		}
	})
}

// TestFailedLeaderIsReplaced checks that a leader gives up leadership at a command that it cannot
// read. A new leader may find such commands from its predecessor.
func TestFailedLeaderIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, Config{InMemory: true})
		defer s.Close()
		data, err := proto.Marshal(&statepb.Command{Version: ledger.Version + 1})
		if err != nil {
			t.Fatal(err)
		}
		changed := s.LeaderChanged()
		s.raft.Apply(data, 0)
		<-s.Failed()
		<-changed
		synctest.Wait()
		if leading := <-s.LeaderCh(); leading || s.Leader() != (ledger.Leader{}) {
			t.Errorf("leading = %v, Leader() = %+v; want false and no leader", leading, s.Leader())
		}
		if _, err := s.Apply(t.Context(), ledger.RemoveFrontend("x")); !errors.Is(err, ledger.ErrVersion) {
			t.Errorf("Apply on the failed leader = %v, want ErrVersion", err)
		}
	})
}

func TestSingleNodeWritesTheBaseVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, Config{InMemory: true})
		defer s.Close()
		now := time.UnixMilli(1_700_000_000_123)
		for range 2 {
			if err := s.EnsureGeneration(t.Context(), now); err != nil {
				t.Fatal(err)
			}
			now = now.Add(time.Hour)
		}
		if st := s.State(); st.Generation != 1_700_000_000_123 || st.Version != ledger.BaseVersion {
			t.Errorf("generation %d, version %d; want the first generation and BaseVersion", st.Generation, st.Version)
		}
	})
}

func TestFollowersLearnOfTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.waitReplicated()
		follower := c.nodes[1].store
		c.kill(0)
		for {
			changed := follower.LeaderChanged()
			if l := follower.Leader(); l.ID != "" && l.ID != nodeID(0) {
				break
			}
			<-changed
		}
	})
}

func TestNewMemberThatCannotReadTheState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		if err := c.nodes[0].store.EnsureGeneration(t.Context(), time.Now()); err != nil {
			t.Fatal(err)
		}
		c.addNode(false, 1)
		err := c.nodes[0].store.AddMember(t.Context(), nodeID(1), nodeAddr(1), true)
		if !errors.Is(err, ledger.ErrVersion) || len(members(t, c.nodes[0].store)) != 1 {
			t.Errorf("AddMember of a node that cannot read the state = %v, members %+v; want ErrVersion and 1 member", err, members(t, c.nodes[0].store))
		}
	})
}
