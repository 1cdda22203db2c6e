package faults

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/upprocess"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// TestCutOffOwnerEndsNoDownload has a download from the owner, which its successor continues, and one from a healthy
// machine. The old owner still reaches their visitors when it gives its own stream up.
func TestCutOffOwnerEndsNoDownload(t *testing.T) {
	for name, giveUp := range map[string]func(*webCluster, *mt.Machine){
		"its stream times out":    func(*webCluster, *mt.Machine) { time.Sleep(150 * time.Second) },
		"its application is down": func(c *webCluster, m *mt.Machine) { m.Application(c.site).Set(mt.Down) },
		"it is stopped":           func(_ *webCluster, m *mt.Machine) { m.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runWorld(t, func(t *testing.T, w *mt.World) {
				c := newFileCluster(t, w, 3)
				w.StartAll()
				owner := c.Owner(c.site)
				visitors := []*mt.Visitor{c.visitorOf(owner), c.visitorOf(w.Machines[1])}
				continued, bystander := c.beginFile(visitors[0], 200*time.Second), c.beginFile(visitors[1], 200*time.Second)

				lostLink(w, owner, true)
				time.Sleep(40 * time.Second)
				giveUp(c, owner)
				time.Sleep(20 * time.Second)
				lostLink(w, owner, false)

				c.expectEnd(continued, nil, 35*time.Second)
				c.expectEnd(bystander, nil, 35*time.Second)
				c.expectFileGets(3)
			})
		})
	}
}

// TestSharedOutageEndsNoStream separates all machines. The owner stays, and must await the others after the repair.
func TestSharedOutageEndsNoStream(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := &webCluster{w, t, w.NewSite(upprocess.MainSite)}
		w.StartCluster(3, c.site)
		a := c.newAudience()
		defer a.close()
		for _, m := range w.Machines {
			a.downloadFrom(m)
		}

		for _, duration := range []time.Duration{17 * time.Second, 45 * time.Second} {
			disturb(w, lostLAN, duration, w.Machines...)
			time.Sleep(waitLimit)
		}
		a.checkSurvivors()
		a.checkServed(waitLimit)
	})
}

// TestDeadMachinesStreamsAreResetPromptly checks that an election does not delay the resets.
func TestDeadMachinesStreamsAreResetPromptly(t *testing.T) {
	const limit = 6500 * time.Millisecond
	for seed, role := range victimRoles[2:] {
		t.Run(role.name, func(t *testing.T) {
			t.Parallel()
			runWorld(t, func(t *testing.T, w *mt.World) {
				c := &webCluster{w, t, w.NewSite(upprocess.MainSite)}
				w.StartCluster(3, c.site)
				victim := c.assign(role, uint64(seed))
				time.Sleep(time.Minute)
				a := c.newAudience()
				defer a.close()
				a.downloadFrom(victim)

				victim.Kill()
				took := w.Await("a reset", time.Minute, func() (isReset bool) {
					a.update(func() { isReset = slices.ContainsFunc(a.downloads, func(d *download) bool { return d.err != nil }) })
					return isReset
				})
				if took > limit {
					t.Errorf("the stream was reset after %v, want at most %v", took, limit)
				}
			})
		})
	}
}

// TestApplicationEndsDownloadBehindTCP checks that an audience accepts the one case in which a cut response ends normally.
func TestApplicationEndsDownloadBehindTCP(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := newFileCluster(t, w, 3)
		w.StartAll()
		a := c.newAudience()
		defer a.close()
		a.downloadFrom(w.Machines[1])

		w.Machines[1].Application(c.site).Set(mt.Down)
		time.Sleep(30 * time.Second)
		a.checkServed(20 * time.Second)
	})
}
