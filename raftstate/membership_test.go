package raftstate

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
)

func members(t *testing.T, s *Store) map[string]Member {
	t.Helper()
	list, err := s.Members()
	if err != nil {
		t.Fatal(err)
	}
	byID := map[string]Member{}
	for _, m := range list {
		byID[m.ID] = m
	}
	return byID
}

func TestNodeWithoutStateWaitsToBeAdded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		c.addNode(false, 0)
		c.waitReplicated()
		newStore := c.nodes[1].store
		if got := newStore.Leader(); got != (ledger.Leader{}) || len(members(t, newStore)) != 0 {
			t.Errorf("before being added: leader = %+v, members = %+v; want none", got, members(t, newStore))
		}
		changed := newStore.LeaderChanged()
		apply(t, c.nodes[0].store, ledgertest.Records(1, 3)...)
		if err := c.nodes[0].store.AddMember(t.Context(), nodeID(1), nodeAddr(1), true); err != nil {
			t.Fatal(err)
		}
		<-changed
		c.waitReplicated()
		if got := newStore.State().Destination(ledgertest.Hash(1)).LastSeq; got != 3 || newStore.Leader().ID != nodeID(0) {
			t.Errorf("after being added: seq = %d, leader = %+v; want 3 and node-0", got, newStore.Leader())
		}
	})
}

func TestMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.addNode(false, 0)
		if err := c.nodes[0].store.AddMember(t.Context(), nodeID(3), nodeAddr(3), false); err != nil {
			t.Fatal(err)
		}
		c.waitReplicated()
		killedAt := time.Now()
		c.kill(2)
		c.waitReplicated()
		got := members(t, c.nodes[0].store)
		for id, m := range got {
			want := Member{ID: id, Addr: id + ":7650", Voter: id != nodeID(3), Leader: id == nodeID(0), Self: id == nodeID(0),
				LastContact: m.LastContact, Version: ledger.Version, Heartbeat: LAN().Heartbeat, RoundTrip: m.RoundTrip}
			if m != want {
				t.Errorf("member %+v, want %+v", m, want)
			}
		}
		if sinceContact := killedAt.Sub(got[nodeID(2)].LastContact); len(got) != 4 || sinceContact < 0 || sinceContact > time.Second {
			t.Errorf("got %d members, and last contact with the killed node was %v before the kill; want 4 and at most 1s", len(got), sinceContact)
		}
		if sinceContact := time.Since(got[nodeID(1)].LastContact); sinceContact > time.Second {
			t.Errorf("last contact with a live member was %v ago, want at most 1s", sinceContact)
		}
		if m := members(t, c.nodes[1].store)[nodeID(0)]; !m.Leader || m.Self || !m.LastContact.IsZero() {
			t.Errorf("a follower reports the leader as %+v, want Leader set, Self unset and no LastContact", m)
		}
	})
}

func TestAddMemberRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		defer c.close()
		c.addNode(false, 0)
		leader := c.nodes[0].store
		for name, tc := range map[string]struct {
			id, addr string
			want     error
		}{
			"bad ID":                             {"A b", nodeAddr(2), ledger.ErrInvalid},
			"no port":                            {nodeID(2), "node-2", ledger.ErrInvalid},
			"unspecified host":                   {nodeID(2), "0.0.0.0:1", ledger.ErrInvalid},
			"existing member, different address": {nodeID(1), nodeAddr(2), ledger.ErrInvalid},
			"address of another member":          {nodeID(2), nodeAddr(1), ledger.ErrInvalid},
			"address of a node with another ID":  {"other", nodeAddr(2), ErrNotMember},
			"unreachable address":                {nodeID(9), nodeAddr(9), ErrUnreachable},
		} {
			if err := leader.AddMember(t.Context(), tc.id, tc.addr, true); !errors.Is(err, tc.want) {
				t.Errorf("%s: error %v, want %v", name, err, tc.want)
			}
		}
		if err := leader.AddMember(t.Context(), nodeID(1), nodeAddr(1), true); err != nil {
			t.Errorf("adding an existing member: %v, want nil", err)
		}
		if err := c.nodes[1].store.AddMember(t.Context(), nodeID(2), nodeAddr(2), true); !errors.Is(err, ledger.ErrNotLeader) {
			t.Errorf("on a follower: error %v, want ErrNotLeader", err)
		}
		if n := len(members(t, leader)); n != 2 {
			t.Errorf("got %d members after the refusals, want 2", n)
		}
	})
}

// TestAddMemberRefusesANodeWithState checks that two clusters that were created by mistake cannot
// be merged, since the LeaseSets of one would be forgotten.
func TestAddMemberRefusesANodeWithState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		c.addNode(true, 0)
		waitLeader(t, c.nodes[1].store)
		apply(t, c.nodes[1].store, ledgertest.Records(1, 3)...)
		err := c.nodes[0].store.AddMember(t.Context(), nodeID(1), nodeAddr(1), true)
		if !errors.Is(err, ErrNotMember) || !strings.Contains(err.Error(), "empty directory") {
			t.Errorf("AddMember of a node with state = %v, want ErrNotMember with a hint", err)
		}
		c.waitReplicated()
		if d := c.nodes[1].store.State().Destination(ledgertest.Hash(1)); d.LastSeq != 3 || !c.nodes[1].store.Leader().Self {
			t.Errorf("the other cluster has %+v and leader %+v, want it still leading with seq 3", d, c.nodes[1].store.Leader())
		}
	})
}

// TestDeadNodeGetsNoVote checks that an unresponsive node does not become the second voter, since
// commits would wait for it.
func TestDeadNodeGetsNoVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		c.addNode(false, 0)
		c.network.setCut(true, nodeAddr(1), nodeAddr(0)) // the new node's replies are lost
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := c.nodes[0].store.AddMember(ctx, nodeID(1), nodeAddr(1), true)
		if !errors.Is(err, ErrUnreachable) {
			t.Errorf("AddMember of an unresponsive node = %v, want ErrUnreachable", err)
		}
		apply(t, c.nodes[0].store, ledgertest.Record(1, ""))
		if m, ok := members(t, c.nodes[0].store)[nodeID(1)]; ok && m.Voter {
			t.Error("the unreachable node is a voter")
		}
	})
}

func TestPromoteAndDemote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		leader := c.nodes[0].store
		if err := leader.Demote(t.Context(), nodeID(2)); err != nil {
			t.Fatal(err)
		}
		if members(t, leader)[nodeID(2)].Voter {
			t.Error("the demoted member is still a voter")
		}
		if err := leader.Transfer(t.Context(), nodeID(2)); !errors.Is(err, ledger.ErrInvalid) {
			t.Errorf("Transfer to a non-voter: error %v, want ErrInvalid", err)
		}
		if err := leader.Promote(t.Context(), nodeID(2)); err != nil || !members(t, leader)[nodeID(2)].Voter {
			t.Errorf("Promote = %v, member = %+v; want nil and a voter", err, members(t, leader)[nodeID(2)])
		}
		if err := leader.Promote(t.Context(), "nobody"); !errors.Is(err, ErrUnknownMember) {
			t.Errorf("Promote of an unknown member = %v, want ErrUnknownMember", err)
		}
	})
}

func TestRemove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		leader := c.nodes[0].store
		c.waitReplicated()
		if err := leader.Remove(t.Context(), nodeID(2)); err != nil {
			t.Fatal(err)
		}
		c.waitReplicated()
		removed := c.nodes[2].store
		if _, ok := members(t, removed)[nodeID(2)]; ok {
			t.Error("the removed node still lists itself as a member")
		}
		apply(t, leader, ledgertest.Record(1, ""))
		if l := removed.Leader(); l.Self || removed.State().Destination(ledgertest.Hash(1)).LastSeq != 0 {
			t.Errorf("the removed node has leader %+v and seq %d, want it not leading and seq 0", l, removed.State().Destination(ledgertest.Hash(1)).LastSeq)
		}
		if err := leader.Remove(t.Context(), nodeID(2)); !errors.Is(err, ErrUnknownMember) {
			t.Errorf("second Remove: error %v, want ErrUnknownMember", err)
		}
	})
}

func TestRemoveKeepsAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		leader := c.nodes[0].store
		c.kill(2)
		c.waitReplicated()
		for name, err := range map[string]error{
			"remove": leader.Remove(t.Context(), nodeID(1)), "demote": leader.Demote(t.Context(), nodeID(1)),
		} {
			if !errors.Is(err, ErrQuorum) {
				t.Errorf("%s the only live follower: error %v, want ErrQuorum", name, err)
			}
		}
		if err := leader.Remove(t.Context(), nodeID(2)); err != nil { // the killed node
			t.Fatal(err)
		}
		if err := leader.Remove(t.Context(), nodeID(1)); err != nil {
			t.Fatal(err)
		}
		for _, remove := range []func(context.Context, string) error{leader.Remove, leader.ForceRemove} {
			if err := remove(t.Context(), nodeID(0)); err == nil {
				t.Error("the last voter was removed")
			}
		}
		apply(t, leader, ledgertest.Record(1, ""))
	})
}

// A voter that died a moment ago still has a recent contact.
func TestRemoveRightAfterADeath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.waitReplicated()
		c.kill(2)
		if err := c.nodes[0].store.Remove(t.Context(), nodeID(1)); !errors.Is(err, ErrQuorum) {
			t.Errorf("Remove of the only live follower = %v, want ErrQuorum", err)
		}
	})
}

func TestLeaderRemovesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.waitReplicated()
		if err := c.nodes[0].store.Remove(t.Context(), nodeID(0)); err != nil {
			t.Fatal(err)
		}
		next := c.leader(0)
		apply(t, c.nodes[next].store, ledgertest.Record(1, ""))
		if n := len(members(t, c.nodes[next].store)); n != 2 {
			t.Errorf("got %d members after the leader removed itself, want 2", n)
		}
	})
}

func TestTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		start := time.Now()
		if err := c.nodes[0].store.Transfer(t.Context(), nodeID(2)); err != nil {
			t.Fatal(err)
		}
		if l := c.nodes[0].store.Leader(); l.ID != nodeID(2) {
			t.Errorf("leader after Transfer = %+v, want node-2", l)
		}
		if took := time.Since(start); took > LAN().Heartbeat {
			t.Errorf("Transfer took %v, want at most the %v that an election takes", took, LAN().Heartbeat)
		}
		if err := c.nodes[c.leader(-1)].store.StepDown(t.Context()); err != nil {
			t.Fatal(err)
		}
		if next := c.leader(-1); next == 2 {
			t.Error("the node that stepped down is still the leader")
		}
		if err := c.nodes[2].store.StepDown(t.Context()); err != nil {
			t.Errorf("StepDown on a follower = %v, want nil", err)
		}
		if err := c.nodes[2].store.Transfer(t.Context(), ""); !errors.Is(err, ledger.ErrNotLeader) {
			t.Errorf("Transfer on a follower = %v, want ErrNotLeader", err)
		}
	})
}

func TestTransferToADeadNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.kill(1)
		c.waitReplicated()
		apply(t, c.nodes[0].store, ledgertest.Record(1, ""))
		if err := c.nodes[0].store.Transfer(t.Context(), nodeID(1)); !errors.Is(err, ErrUnreachable) {
			t.Errorf("Transfer to a dead node = %v, want ErrUnreachable", err)
		}
		apply(t, c.nodes[0].store, ledgertest.Record(2, "")) // the leader still commits
		if err := c.nodes[0].store.StepDown(t.Context()); err != nil || c.leader(0) != 2 {
			t.Errorf("StepDown = %v and the leader is node %d, want nil and node 2", err, c.leader(0))
		}
	})
}

func TestTransferOfTheOnlyVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		if err := c.nodes[0].store.Transfer(t.Context(), ""); !errors.Is(err, ErrQuorum) {
			t.Errorf("Transfer by the only voter = %v, want ErrQuorum", err)
		}
		if err := c.nodes[0].store.StepDown(t.Context()); err != nil || !c.nodes[0].store.Leader().Self {
			t.Errorf("StepDown = %v, leader = %+v; want nil and the same leader", err, c.nodes[0].store.Leader())
		}
	})
}

func TestBootstrapWith(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork()}
		defer c.close()
		var all []Member
		for i := range 3 {
			c.addNode(false, 0)
			all = append(all, Member{ID: nodeID(i), Addr: nodeAddr(i), Voter: true})
		}
		if err := c.nodes[0].store.BootstrapWith(all[1:]); !errors.Is(err, ledger.ErrInvalid) {
			t.Errorf("members without the node itself: error %v, want ErrInvalid", err)
		}
		if err := c.nodes[0].store.BootstrapWith(append(all, all[1])); !errors.Is(err, ledger.ErrInvalid) {
			t.Errorf("duplicate member: error %v, want ErrInvalid", err)
		}
		for i, n := range c.nodes {
			if err := n.store.BootstrapWith(all); err != nil {
				t.Fatalf("node %d: %v", i, err)
			}
		}
		i := c.leader(-1)
		apply(t, c.nodes[i].store, ledgertest.Record(1, ""))
		if err := c.nodes[i].store.BootstrapWith(all); !errors.Is(err, ErrBootstrapped) {
			t.Errorf("second BootstrapWith: error %v, want ErrBootstrapped", err)
		}
	})
}

func TestBootstrapTwiceJustStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		defer c.close()
		apply(t, c.nodes[0].store, ledgertest.Record(1, ""))
		c.kill(0)
		if err := c.start(0); err != nil {
			t.Fatal(err)
		}
		c.waitReplicated()
		s := c.nodes[0].store
		if len(members(t, s)) != 2 || s.State().Destination(ledgertest.Hash(1)).LastSeq != 1 {
			t.Errorf("after a restart: members = %v, seq = %d; want 2 members and seq 1", members(t, s), s.State().Destination(ledgertest.Hash(1)).LastSeq)
		}
	})
}

func TestOpenChecksTheOwnerOfTheState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		defer c.close()
		c.kill(1)
		n := c.nodes[1]
		for wantText, change := range map[string]func(){
			"node-9":  func() { n.config.ID, n.transport.ID = "node-9", "node-9" },
			"cluster": func() { n.transport.Cluster = "another" },
		} {
			config, transport := n.config, n.transport
			change()
			if err := c.start(1); !errors.Is(err, ErrNotMember) || !strings.Contains(err.Error(), wantText) {
				t.Errorf("with a different identity (%s): error %v, want ErrNotMember naming it", wantText, err)
			}
			n.config, n.transport, n.store = config, transport, nil
		}
	})
}
