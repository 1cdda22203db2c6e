package raftstate

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/cluster/fulldisk"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/raftstate/ledger"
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

		free := fulldisk.Fill(follower.config.Dir)
		testkit.Must(leader.Apply(t.Context(), ledger.SetEpoch(hash, 2, "test")))
		time.Sleep(time.Minute)
		free()
		c.waitReplicated()
		if got := follower.store.State().Destination(hash).Epoch; got != 2 {
			t.Errorf("epoch at the follower = %d, want 2", got)
		}
	})
}
