package faults

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/upprocess"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// A webCluster has three machines that all serve one site. At first m1 is the leader and the owner.
type webCluster struct {
	*mt.World
	t    *testing.T
	site *mt.Site
}

// runWeb runs test on machines that are roundTrip apart, and lose 1 % of their segments.
func runWeb(t *testing.T, roundTrip time.Duration, test func(*webCluster)) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.LAN.RoundTrip = func(_, _ string) time.Duration { return roundTrip }
		c := &webCluster{w, t, w.NewSite(upprocess.MainSite)}
		w.StartCluster(3, c.site)
		w.LAN.SetLoss(0.01)
		test(c)
	})
}

// expectPage fetches a page from any machine, without reloading.
func (c *webCluster) expectPage(v *mt.Visitor) {
	c.t.Helper()
	if _, err := v.Get(c.site, time.Minute); err != nil {
		c.t.Errorf("no page: %v", err)
	}
}

// ownerEpoch returns a number that rises by one with each owner, or 0 without a leader.
func (c *webCluster) ownerEpoch() uint64 {
	if leader := c.Leader(); leader != nil {
		return leader.Node().Status().Working.GetEpoch()
	}
	return 0
}

func (c *webCluster) awaitOtherLeader() {
	c.t.Helper()
	c.Await("another leader", time.Minute, func() bool { return slices.Contains(c.Machines[1:], c.Leader()) })
}

// expectStable fetches pages for the given time, in which neither the leader nor the owner may
// change. It calls between before each page.
func (c *webCluster) expectStable(v *mt.Visitor, duration time.Duration, between func()) {
	c.t.Helper()
	store := c.Leader().Node().Store()
	term, epoch := store.Term(), c.ownerEpoch()
	for start := time.Now(); time.Since(start) < duration; {
		between()
		c.expectPage(v)
	}
	if store.Term() != term || c.ownerEpoch() != epoch {
		c.t.Errorf("after %v: term %d and owner %d, want still %d and %d", duration, store.Term(), c.ownerEpoch(), term, epoch)
	}
}

// roundTrips returns the distances to test: the hardest, or all with ONELEASE_SOAK.
func roundTrips() []time.Duration {
	if os.Getenv("ONELEASE_SOAK") == "" {
		return []time.Duration{400 * time.Millisecond}
	}
	return []time.Duration{0, 200 * time.Millisecond, 400 * time.Millisecond}
}

// TestNoElectionsAtAnyDistance also stalls machines for up to a second, as a lack of CPU does. It then
// loses a follower, after which the leader depends on one machine.
func TestNoElectionsAtAnyDistance(t *testing.T) {
	for _, roundTrip := range roundTrips() {
		t.Run(roundTrip.String(), func(t *testing.T) {
			runWeb(t, roundTrip, func(c *webCluster) {
				if term := c.Leader().Node().Store().Term(); term != 2 {
					c.t.Errorf("term after the joins = %d, want 2, which is that of the first election", term)
				}
				v := c.NewVisitor()
				c.expectStable(v, 2*time.Minute, func() {
					c.LAN.Hang(c.Machines[rand.IntN(len(c.Machines))].Name)
					time.Sleep(500 * time.Millisecond) // stalled data follows within another 500 ms
					c.LAN.Heal()
					time.Sleep(3 * time.Second)
				})
				c.Machines[2].Kill()
				c.expectStable(v, 3*time.Minute, func() { time.Sleep(10 * time.Second) })
			})
		})
	}
}

// TestLeadingMachineIsLost loses the machine that is both the leader and the owner. It logs the
// figures of balancer/controlplane/DESIGN.md.
func TestLeadingMachineIsLost(t *testing.T) {
	for _, roundTrip := range roundTrips() {
		for _, fault := range []string{"killed", "hangs"} {
			t.Run(fmt.Sprint(roundTrip, " ", fault), func(t *testing.T) {
				runWeb(t, roundTrip, func(c *webCluster) {
					v, epoch := c.NewVisitor(), c.ownerEpoch()
					c.expectPage(v)
					time.Sleep(10*time.Second + rand.N(time.Second))
					if fault == "hangs" {
						c.LAN.Hang("m1") // the others do not learn that its connections close
					}
					c.Machines[0].Kill()

					start, pageAfter := time.Now(), make(chan time.Duration, 1)
					go func() {
						c.expectPage(v)
						pageAfter <- time.Since(start)
					}()
					c.awaitOtherLeader()
					leaderAfter := time.Since(start)
					c.Await("an owner", time.Minute, func() bool { return c.ownerEpoch() > epoch })
					c.t.Logf("leader after %v, owner after %v, page after %v", leaderAfter, time.Since(start), <-pageAfter)
					if got := c.ownerEpoch() - epoch; got != 1 {
						c.t.Errorf("%d new owners, want 1", got)
					}
				})
			})
		}
	}
}

// TestClosedPortOfLeader checks that a leader which only its own machine can reach says so, and
// steps down.
func TestClosedPortOfLeader(t *testing.T) {
	runWeb(t, 20*time.Millisecond, func(c *webCluster) {
		c.LAN.SetOpen("m1:7660", false)
		c.LAN.Cut("m1")
		c.Machines[0].AwaitStatus("cannot connect to the leader at m1:7660")
		c.awaitOtherLeader()
		c.expectPage(c.NewVisitor())
	})
}

// TestVoterThatCannotWrite checks that the others lead, renew the LeaseSet and do not count on a
// machine whose disk is full: first a follower's, and then the leader's.
func TestVoterThatCannotWrite(t *testing.T) {
	runWeb(t, 0, func(c *webCluster) {
		awaitEverywhere := func(texts ...string) {
			for _, m := range c.Machines {
				m.AwaitStatus(texts...)
			}
		}
		for _, m := range []*mt.Machine{c.Machines[2], c.Machines[0]} {
			m.SetDiskFull(true)
			awaitEverywhere(m.Name+": cannot write to its directory", "no further failure: 2 of 3 voters are up and can write")
			since := time.Now()
			disturb(c.World, killedEdge, 5*time.Second, c.Machines[1]) // its leases must be replaced
			c.Await("a new LeaseSet", i2p.MaxLeaseSetLife, func() bool {
				ls := c.Lookup(c.site)
				return ls != nil && ls.Published.After(since)
			})
			c.expectPage(c.NewVisitor())
			m.SetDiskFull(false)
			awaitEverywhere("1 more failure")
		}
	})
}

// TestRemovalNeedsWritableVoters refuses a removal after which nothing could be committed.
func TestRemovalNeedsWritableVoters(t *testing.T) {
	runWeb(t, 0, func(c *webCluster) {
		full, healthy := c.Machines[2], c.Machines[1]
		full.SetDiskFull(true)
		c.Machines[0].AwaitStatus("2 of 3 voters are up and can write")
		expectError(c.t, "the removal of a healthy machine", healthy.Remove(), full.Name+" cannot write")
		if voters := c.Machines[0].Voters(); len(voters) != 3 {
			c.t.Errorf("voters after the refusal = %v, want all three", voters)
		}
		c.expectPage(c.NewVisitor())

		awaitRemoval(c.World, full)
	})
}

// TestLeaderStopsWithoutWritableFollower stops a leader that has a command which cannot be committed.
func TestLeaderStopsWithoutWritableFollower(t *testing.T) {
	runWeb(t, 0, func(c *webCluster) {
		c.Machines[1].SetDiskFull(true)
		c.Machines[2].SetDiskFull(true)
		if c.Block(c.site, c.NewVisitor()) == nil {
			c.t.Error("a block was committed, although no follower can write")
		}

		start := time.Now()
		c.Machines[0].Stop()
		if took := time.Since(start); took > time.Minute {
			c.t.Errorf("the stop took %v, want at most 1m", took)
		}
	})
}
