package faults

import (
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// TestDownloadWithoutAMachineOnDuty loses the only machine that is not drained. The others must not keep passing the
// site on for the sake of its download, and an owner without a successor must not resign.
func TestDownloadWithoutAMachineOnDuty(t *testing.T) {
	for name, test := range map[string]struct{ machines, maxResignations int }{
		"no successor":        {2, 0},
		"a drained successor": {3, 2},
	} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, func(t *testing.T, w *mt.World) {
				c := newFileCluster(t, w, test.machines)
				w.StartAll()
				victim := c.Machines[test.machines-1]
				d := c.beginFile(c.visitorOf(victim), 3*time.Minute)
				for _, m := range c.Machines[:test.machines-1] {
					testkit.Check(t, m.Drain())
				}
				time.Sleep(30 * time.Second)

				victim.Kill()
				if got := c.countResignations(45 * time.Second); got > test.maxResignations {
					t.Errorf("an owner has resigned %d times, want at most %d", got, test.maxResignations)
				}
				c.expectEnd(d, syscall.ECONNRESET, 40*time.Second)
			})
		})
	}
}

// TestDrainedOwnerWithoutASuccessor loses the other machine during a drain. The owner must not wait for an heir.
func TestDrainedOwnerWithoutASuccessor(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		const drainLimit = 30 * time.Second
		c := newFileCluster(t, w, 2)
		owner := c.Machines[0]
		owner.File.DrainLimit = drainLimit.String()
		w.StartAll()
		d := c.beginFile(c.visitorOf(owner), 3*time.Minute)
		testkit.Check(t, owner.Drain())
		c.Machines[1].Kill()

		if got := c.countResignations(drainLimit + 2*time.Second); got > 0 || !owner.Backend(c.site).Host().Idle() {
			t.Errorf("the owner has resigned %d times, or still has the download after its drain limit; want neither", got)
		}
		c.expectEnd(d, syscall.ECONNRESET, 20*time.Second)
	})
}

// countResignations returns how often a machine ceases to be the owner within a time.
func (c *webCluster) countResignations(duration time.Duration) (n int) {
	const interval = 5 * time.Millisecond
	owner := c.Owner(c.site)
	for range duration / interval {
		time.Sleep(interval)
		next := c.Owner(c.site)
		if owner != nil && next != owner {
			n++
		}
		owner = next
	}
	return n
}
