package faults

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// settleTime is when a new cluster has spread its leases. Its LeaseSet then stays the same for five minutes.
const settleTime = 3 * time.Minute

// leasesOf returns the leases of a machine that are in the netDB.
func (c *webCluster) leasesOf(m *mt.Machine) []i2p.Lease {
	return slices.DeleteFunc(slices.Clone(c.Lookup(c.site).Leases), func(l i2p.Lease) bool { return !m.Holds(c.site, l) })
}

// listsAny reports whether a LeaseSet has one of the leases.
func listsAny(ls *i2p.LeaseSet2, leases []i2p.Lease) bool {
	return slices.ContainsFunc(leases, func(l i2p.Lease) bool { return slices.ContainsFunc(ls.Leases, l.SameTunnel) })
}

// newIdleVisitor returns a visitor that has fetched a page half a minute ago.
func (c *webCluster) newIdleVisitor() *mt.Visitor {
	v := c.NewPublicVisitor(netprofile.Profile{RoundTrip: time.Second, Rate: 50_000}, 1)
	c.expectPage(v)
	time.Sleep(30 * time.Second)
	return v
}

// forLeaderAndFollower runs a test in a settled cluster, for the machine that leads and owns, and for another one.
func forLeaderAndFollower(t *testing.T, test func(*webCluster, *mt.Machine)) {
	for _, roundTrip := range []time.Duration{20 * time.Millisecond, 150 * time.Millisecond} {
		for i, role := range []string{"leader", "follower"} {
			t.Run(fmt.Sprint(roundTrip, " ", role), func(t *testing.T) {
				runWeb(t, roundTrip, func(c *webCluster) {
					time.Sleep(settleTime)
					test(c, c.Machines[i])
				})
			})
		}
	}
}

func TestQuickRestartDoesNotShow(t *testing.T) {
	forLeaderAndFollower(t, func(c *webCluster, m *mt.Machine) {
		v := c.newIdleVisitor()
		published, leases, held := c.Lookup(c.site), c.leasesOf(m), v.LeaseSet(c.site)
		testkit.Check(c.t, m.Restart())
		time.Sleep(time.Minute)

		if got := c.Lookup(c.site); !got.Published.Equal(published.Published) {
			c.t.Errorf("the netDB has a LeaseSet of %v, want still that of %v", got.Published, published.Published)
		}
		if got := c.leasesOf(m); len(got) == 0 || !slices.Equal(got, leases) {
			c.t.Errorf("leases of %s = %v, want still %v", m.Name, got, leases)
		}
		if got := v.LeaseSet(c.site); !got.Published.Equal(held.Published) {
			c.t.Error("an idle visitor was sent a LeaseSet, want no notice")
		}
		c.expectPage(v)
	})
}

// TestBusyRestartDoesNotShow also checks that the exit waits for the leader's confirmation, and not for its timeout.
func TestBusyRestartDoesNotShow(t *testing.T) {
	forLeaderAndFollower(t, func(c *webCluster, m *mt.Machine) {
		m.File.DrainLimit = "3m"
		began := time.Now()
		m.AnnounceRestart()
		m.Stop()
		if took := time.Since(began); took >= 2*time.Second {
			c.t.Errorf("the stop of an idle machine took %v, want under 2s", took)
		}
		testkit.Check(c.t, m.Start())
		time.Sleep(30 * time.Second)

		idle := c.newIdleVisitor()
		published, held := c.Lookup(c.site), idle.LeaseSet(c.site)
		download := c.startDownload(m)
		testkit.Check(c.t, m.Restart())
		time.Sleep(time.Minute)

		if err := <-download; err != nil {
			c.t.Errorf("download: %v", err)
		}
		if got := c.Lookup(c.site); !got.Published.Equal(published.Published) {
			c.t.Errorf("the netDB has a LeaseSet of %v, want still that of %v", got.Published, published.Published)
		}
		if got := idle.LeaseSet(c.site); !got.Published.Equal(held.Published) {
			c.t.Error("an idle visitor was sent a LeaseSet, want no notice")
		}
		c.expectPage(idle)
	})
}

// TestFailedRestartLeavesTheLeaseSet announces a restart, after which the process does not start.
func TestFailedRestartLeavesTheLeaseSet(t *testing.T) {
	forLeaderAndFollower(t, func(c *webCluster, m *mt.Machine) {
		v, leases := c.newIdleVisitor(), c.leasesOf(m)
		m.AnnounceRestart()
		m.Stop()
		time.Sleep(10 * time.Second)

		if listsAny(c.Lookup(c.site), leases) || listsAny(v.LeaseSet(c.site), leases) {
			c.t.Errorf("the netDB or an idle visitor still has a lease of %s", m.Name)
		}
		c.expectPage(v)
	})
}

// TestRebootNotifiesIdleVisitor stops a machine without streams, which exits before its leases are unlisted.
func TestRebootNotifiesIdleVisitor(t *testing.T) {
	forLeaderAndFollower(t, func(c *webCluster, m *mt.Machine) {
		v, leases := c.newIdleVisitor(), c.leasesOf(m)
		m.Stop()
		m.Edge.Kill()
		time.Sleep(10 * time.Second)
		if listsAny(c.Lookup(c.site), leases) {
			c.t.Errorf("the netDB still has a lease of %s", m.Name)
		}
		if listsAny(v.LeaseSet(c.site), leases) {
			c.t.Errorf("an idle visitor still has a lease of %s", m.Name)
		}
		c.expectPage(v)
	})
}

// startDownload begins a download of a minute from the machine, and returns the channel of its result.
func (c *webCluster) startDownload(m *mt.Machine) <-chan error {
	for seed := range uint64(30) {
		v := c.NewPublicVisitor(netprofile.Profile{RoundTrip: time.Second, Rate: 10_000}, seed)
		if name, _ := v.Get(c.site, time.Minute); name != m.Name {
			continue
		}
		result := make(chan error, 1)
		go func() {
			_, err := v.GetLarge(c.site, 500_000, 3*time.Minute)
			result <- err
		}()
		time.Sleep(3 * time.Second)
		return result
	}
	c.t.Fatalf("%s serves none of the visitors", m.Name)
	return nil
}

func TestLastingStopLeavesTheLeaseSet(t *testing.T) {
	forLeaderAndFollower(t, func(c *webCluster, m *mt.Machine) {
		m.File.DrainLimit = "3m"
		testkit.Check(c.t, m.Restart())
		time.Sleep(time.Minute)
		idle, leases := c.newIdleVisitor(), c.leasesOf(m)
		download := c.startDownload(m)
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			m.Stop()
		}()

		time.Sleep(12 * time.Second)
		if !m.Runs() || len(leases) == 0 {
			c.t.Fatalf("%s runs: %v, and had %d leases; want it to finish the download, with some", m.Name, m.Runs(), len(leases))
		}
		if listsAny(idle.LeaseSet(c.site), leases) {
			c.t.Errorf("an idle visitor still has a lease of %s", m.Name)
		}
		for ; m.Runs(); time.Sleep(time.Second) {
			if got := c.leasesOf(m); len(got) > 0 {
				c.t.Fatalf("the netDB has the leases %v of %s, want none", got, m.Name)
			}
		}
		<-stopped

		published := c.Lookup(c.site)
		time.Sleep(20 * time.Second)
		if got := c.Lookup(c.site); got.Published.After(published.Published) && slices.Equal(got.Leases, published.Leases) {
			c.t.Errorf("the exit of %s has caused a LeaseSet with the same leases, want none", m.Name)
		}
		if err := <-download; err != nil {
			c.t.Errorf("download: %v", err)
		}
	})
}
