package raftstate

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// TestFollowerCatchesUpFromItsSnapshot fills the disk of a follower whose log begins after a snapshot.
// Its failed writes must not make the leader go back to that snapshot.
func TestFollowerCatchesUpFromItsSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork(), useDirs: true}
		defer c.close()
		c.startNodes(3, 0)
		leader, follower, hash := c.nodes[0].store, c.nodes[2], i2p.Hash{1}
		testkit.Check(t, leader.Restore(t.Context(), takeAndReadBackup(t, leader), time.Now())) // sends a snapshot
		testkit.Must(leader.Apply(t.Context(), ledger.SetEpoch(hash, 1, "test")))
		c.waitReplicated()

		free := fillDisk(follower.config.Dir)
		testkit.Must(leader.Apply(t.Context(), ledger.SetEpoch(hash, 2, "test")))
		time.Sleep(time.Minute)
		free()
		c.waitReplicated()
		if got := follower.store.State().Destination(hash).Epoch; got != 2 {
			t.Errorf("epoch at the follower = %d, want 2", got)
		}
	})
}

// TestDeposedLeaderCatchesUpAfterAFullDisk fills the disk of a node that has an entry which the next leader
// replaces.
func TestDeposedLeaderCatchesUpAfterAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: newNetwork(), useDirs: true}
		defer c.close()
		c.startNodes(3, 0)
		deposed, hash := c.nodes[0], i2p.Hash{1}
		c.isolate(0, true)
		if _, err := deposed.store.Apply(t.Context(), ledger.SetEpoch(hash, 1, "test")); err == nil {
			t.Fatal("an isolated leader has committed")
		}
		leader := c.nodes[c.leader(0)].store
		testkit.Must(leader.Apply(t.Context(), ledger.SetEpoch(hash, 2, "test")))

		free := fillDisk(deposed.config.Dir)
		c.isolate(0, false)
		time.Sleep(30 * time.Second)
		free()
		c.waitReplicated()
		if got := deposed.store.State().Destination(hash).Epoch; got != 2 {
			t.Errorf("epoch at the deposed leader = %d, want 2", got)
		}
	})
}
