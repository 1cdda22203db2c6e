package faults

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/upprocess"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// successors returns the standbys, ordered by how many of the sessions they have copied.
func (c *webCluster) successors() []*mt.Machine {
	copies := func(m *mt.Machine) int { return m.Backend(c.site).OwnStatus().Copies }
	standbys := slices.Clone(c.Machines[1:])
	slices.SortFunc(standbys, func(a, b *mt.Machine) int { return cmp.Compare(copies(b), copies(a)) })

	for copies(standbys[0]) == copies(standbys[1]) { // the second successor has just caught up
		c.expectPage(c.NewVisitor())
		slices.SortFunc(standbys, func(a, b *mt.Machine) int { return cmp.Compare(copies(b), copies(a)) })
	}
	return standbys
}

// TestNewestCopiesTakeOver cuts the power of the machine that leads and owns. With five machines, the others elect a
// leader without the first successor.
func TestNewestCopiesTakeOver(t *testing.T) {
	const usualLimit = 7 * time.Second
	for name, test := range map[string]struct {
		delay time.Duration // for which the first successor is cut off
		limit time.Duration // for the takeover
	}{
		"it connects in time": {0, usualLimit},
		"it connects last":    {6 * time.Second, usualLimit + 2*time.Second},
		"it is lost too":      {forGood, usualLimit + 5*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runWorld(t, func(t *testing.T, w *mt.World) {
				c := &webCluster{w, t, w.NewSite(upprocess.MainSite)}
				w.StartCluster(5, c.site)
				a := c.newAudience()
				defer a.close()
				a.gather()
				standbys := c.successors()

				want := standbys[0]
				cutPower(w, w.Machines[0])
				if test.delay == forGood {
					cutPower(w, standbys[0])
					want = standbys[1]
				} else if test.delay > 0 {
					c.cutOffFor(standbys[0], test.delay)
				}

				took := w.Await("an owner", time.Minute, func() bool { return w.Owner(c.site) != nil })
				if got := w.Owner(c.site); got != want || took > test.limit {
					t.Errorf("%s took over after %v, want %s within %v", got.Name, took, want.Name, test.limit)
				}
				if test.delay != forGood {
					time.Sleep(waitLimit + time.Second)
					a.checkWaits(waitLimit)
				}
			})
		})
	}
}

// cutOffFor holds back all traffic between a machine and the others for a while, and returns immediately.
func (c *webCluster) cutOffFor(m *mt.Machine, d time.Duration) {
	c.LAN.Hang(m.Name)
	time.AfterFunc(d, func() {
		c.LAN.Unblock(m.Name, "")
		c.LAN.Unblock("", m.Name)
	})
}

// cutOffUntilReplaced holds back all traffic between the owner and the others until one of those has taken over.
func (c *webCluster) cutOffUntilReplaced(owner *mt.Machine) {
	isSuccessor := func(m *mt.Machine) bool { return m != owner && m.Runs() && !m.Backend(c.site).OwnStatus().StandsBy }
	c.LAN.Hang(owner.Name)
	c.Await("a successor", time.Minute, func() bool { return slices.ContainsFunc(c.Machines, isSuccessor) })
	c.LAN.Unblock(owner.Name, "")
	c.LAN.Unblock("", owner.Name)
}

// TestFormerOwnerReturnsStreams cuts the power of a machine whose stream is too young for the copies. The ownership then
// moves before the owner has reset that stream.
func TestFormerOwnerReturnsStreams(t *testing.T) {
	for name, depose := range map[string]func(*webCluster, *mt.Machine){
		"handover": func(c *webCluster, owner *mt.Machine) { owner.Backend(c.site).HandOver() },
		"cut off":  (*webCluster).cutOffUntilReplaced,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runWorld(t, func(t *testing.T, w *mt.World) {
				c := &webCluster{w, t, w.NewSite(upprocess.MainSite)}
				w.StartCluster(5, c.site)
				owner, lost := w.Owner(c.site), w.Machines[4]
				a := c.newAudience()
				defer a.close()
				a.downloadFrom(owner)
				a.downloadFrom(lost)

				cutPower(w, lost)
				depose(c, owner)
				time.Sleep(waitLimit + time.Second)
				a.checkWaits(waitLimit)
				a.checkSurvivors(lost)
			})
		})
	}
}
