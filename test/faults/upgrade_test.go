package faults

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// earliestRenewal bounds how long before its end the schedule replaces a lease.
const earliestRenewal = 2 * time.Minute

// A watchedCluster has browsing visitors, and a reader of the netDB.
type watchedCluster struct {
	*webCluster
	pages    atomic.Int64 // that the visitors have loaded
	vanished atomic.Int64 // leases that have left the netDB ahead of any schedule
}

// runWatched runs test on three machines that are ready for an upgrade. They lose no segments, because
// retransmissions can make any restart too slow.
func runWatched(t *testing.T, test func(*watchedCluster)) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.LAN.RoundTrip = func(_, _ string) time.Duration { return 40 * time.Millisecond }
		c := &watchedCluster{webCluster: &webCluster{w, t, w.NewSite(upprocess.MainSite)}}
		for range 3 {
			w.NewMachine(c.site).File.DrainLimit = "3m"
		}
		w.StartAll()
		time.Sleep(settleTime)
		c.waitReboot(c.Machines[0])

		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		running.Go(func() { c.watchNetDB(ctx) })
		for seed := range uint64(4) {
			v := c.NewPublicVisitor(netprofile.Profile{RoundTrip: 1600 * time.Millisecond, Rate: 10_000}, seed)
			running.Go(func() { c.loadPages(ctx, v) })
		}
		test(c)
	})
}

func (c *watchedCluster) loadPages(ctx context.Context, v *mt.Visitor) {
	for retry.Sleep(ctx, 5*time.Second) {
		if _, err := v.GetLarge(c.site, 50_000, time.Minute); err == nil {
			c.pages.Add(1)
		}
	}
}

func (c *watchedCluster) watchNetDB(ctx context.Context) {
	var previous []i2p.Lease
	for retry.Sleep(ctx, 250*time.Millisecond) {
		var current []i2p.Lease
		if ls := c.Lookup(c.site); ls != nil {
			current = ls.Leases
		}

		for _, lease := range previous {
			left := time.Until(lease.End)
			if left > earliestRenewal && !slices.ContainsFunc(current, lease.SameTunnel) {
				c.Logf("lease %d has left the netDB %v before its end", lease.Tunnel, left)
				c.vanished.Add(1)
			}
		}
		previous = current
	}
}

// waitReboot is "onelease status --wait-reboot".
func (c *watchedCluster) waitReboot(m *mt.Machine) {
	c.Await("the cluster to tolerate a reboot", 20*time.Minute, func() bool {
		time.Sleep(time.Second)
		return checkReboot(m, time.Now()) == nil
	})
}

// TestBusyUpgradeDoesNotShow follows "Upgrade" in docs/upgrading.md. Each machine is sending a download when its turn comes.
func TestBusyUpgradeDoesNotShow(t *testing.T) {
	runWatched(t, func(c *watchedCluster) {
		for _, m := range c.Machines {
			pages := c.pages.Load()
			c.waitReboot(m)
			download := c.startDownload(m)

			began := time.Now()
			testkit.Check(c.t, m.Restart())
			if took := time.Since(began); took < 20*time.Second {
				c.t.Errorf("the restart of %s took %v, want it to wait for the download", m.Name, took)
			}

			if err := <-download; err != nil {
				c.t.Errorf("download from %s: %v", m.Name, err)
			}
			if c.pages.Load() == pages {
				c.t.Errorf("the visitors loaded no page during the upgrade of %s, want some", m.Name)
			}
		}

		time.Sleep(time.Minute) // a publication may be delayed
		if n := c.vanished.Load(); n > 0 {
			c.t.Errorf("%d leases left the netDB early, want none", n)
		}
	})
}
