package faults

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/internal/retry"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

const refusalLog = "refused new visits"

// anyStatusHas reports whether the first line of some machine's status contains text.
func anyStatusHas(w *mt.World, text string) bool {
	for _, m := range w.Machines {
		if line, _, _ := strings.Cut(m.Status(), "\n"); strings.Contains(line, text) {
			return true
		}
	}
	return false
}

func (c *crowdCounts) add(other crowdCounts) {
	c.bytes += other.bytes
	c.served += other.served
	c.refused += other.refused
	c.failed += other.failed
}

// TestFullLineFinishesItsPages offers new visitors, whose handshakes no window limits, at over twice the capacity.
// On much slower lines the owner notices a crowd too late: see docs/limits.md.
func TestFullLineFinishesItsPages(t *testing.T) {
	t.Parallel()
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes")
		w.StartCluster(3, site)
		c := newStrangers(w, site, 240, netprofile.Public())
		for _, m := range w.Machines {
			m.Edge.Line.SetRate(140_000)
		}

		var got crowdCounts
		namesLine := false
		for range 16 {
			got.add(c.offer(5, 5*time.Second))
			namesLine = namesLine || anyStatusHas(w, "owner's uplink")
			if anyStatusHas(w, "delivery") {
				t.Errorf("the check delivery warns after %+v, want no warning for refusals", got)
			}
		}
		c.pages.Wait()
		got.add(c.takeCounts())
		t.Logf("%+v", got)
		if got.served < 90 || got.failed > got.served/3 {
			t.Errorf("got %+v, want at least 90 pages, and few failures", got)
		}
		if !namesLine {
			t.Error("no status has named the owner's uplink")
		}
		if n := strings.Count(w.Warnings(), refusalLog); n == 0 || n > len(w.Machines) {
			t.Errorf("warnings of refusals = %d, want some, and at most one on each machine", n)
		}

		w.Await("the end of the warning", time.Minute, func() bool { return !reportsOverload(w) })
	})
}

// A busySite is a cluster whose visitors take about a third of the owner's uplink.
type busySite struct {
	*deployer
	ctx   context.Context // ends the disturbance
	tasks sync.WaitGroup
}

const (
	busyLine = 300_000 // bytes per second
	busyRate = 2       // pages per second
	detour   = 200 * time.Millisecond
)

// download fills the owner's uplink with six downloads at a time. Each fits into its stream's buffer, because
// the virtual clock stops while the proxy blocks in a write.
func (s *busySite) download() {
	for seed := range uint64(6) {
		v := s.NewPublicVisitor(netprofile.Profile{RoundTrip: time.Second, Rate: 200_000}, seed)
		s.tasks.Go(func() {
			for retry.Sleep(s.ctx, time.Second) {
				_, _ = v.GetLarge(s.site, 900_000, 2*time.Minute) // only the pages are judged
			}
		})
	}
}

// upload is another program, which takes half of the owner's uplink and keeps the modem's queue full.
func (s *busySite) upload() {
	s.Machines[0].Edge.Line.SetRate(busyLine / 2)
	s.lengthenRoutesOf("m1", 300*time.Millisecond)
}

func (s *busySite) lengthenRoutes() {
	s.LAN.SetDetour(func(_, _ string) time.Duration { return detour })
}

func (s *busySite) addJitter() {
	s.LAN.SetDetour(func(_, _ string) time.Duration { return rand.N(2 * detour) })
}

func (s *busySite) lengthenRoutesOf(machine string, by time.Duration) {
	s.LAN.SetDetour(func(a, b string) time.Duration {
		if a == machine || b == machine {
			return by
		}
		return 0
	})
}

// deploy sends a revision that needs the owner's whole line for half a minute.
func (s *busySite) deploy() {
	page := make([]byte, 15*busyLine)
	_, _ = rand.NewChaCha8([32]byte{}).Read(page) // never fails
	file := s.write(proxiedSite("notes", "http://notes", "")+staticSite("files", ""), string(page))
	s.tasks.Go(func() {
		if out, err := s.try(0, file); err != nil {
			s.t.Errorf("apply printed %q, and returned %v", out, err)
		}
	})
}

// TestLineIsNotBlamed delays the owner's pings in ways against which refusals do not help. If all pings are
// delayed, a chance burst of pages may pass for a crowd, but not for longer than a minute.
func TestLineIsNotBlamed(t *testing.T) {
	for name, test := range map[string]struct {
		disturb  func(*busySite)
		maxBlame time.Duration
	}{
		"longer routes":       {(*busySite).lengthenRoutes, time.Minute},
		"jitter":              {(*busySite).addJitter, time.Minute},
		"one distant machine": {func(s *busySite) { s.lengthenRoutesOf("m3", 2*detour) }, 0},
		"one slow machine":    {func(s *busySite) { s.Machines[2].Edge.Line.SetRate(busyLine / 6) }, 0},
		"a takeover":          {func(s *busySite) { s.Machines[0].Kill() }, 0},
		"a large revision":    {(*busySite).deploy, time.Minute},
		"downloads":           {(*busySite).download, time.Minute},
		"an upload":           {(*busySite).upload, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runWorld(t, func(t *testing.T, w *mt.World) {
				got, blamedFor := serveDespite(t, w, test.disturb)
				t.Logf("%+v; the line was blamed for %v", got, blamedFor)
				if blamedFor > test.maxBlame {
					t.Errorf("the status named the owner's uplink for %v, want at most %v", blamedFor, test.maxBlame)
				}

				lost := got.refused + got.failed
				total := got.served + lost
				allowedPercent := 3
				if blamedFor > 0 {
					allowedPercent = 20
				}
				if got.served < 150 || 100*lost > allowedPercent*total {
					t.Errorf("got %+v, want at least 150 pages served, and at most %d %% lost", got, allowedPercent)
				}
			})
		})
	}
}

// TestNewSiteServesBehindUpload has an owner that has not yet learned what its line carries.
func TestNewSiteServesBehindUpload(t *testing.T) {
	t.Parallel()
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes")
		w.StartCluster(3, site)
		c := newStrangers(w, site, 50, netprofile.Public())
		owner := w.Owner(site)
		const modemQueue = 600 * time.Millisecond
		s := &busySite{deployer: &deployer{World: w}}
		owner.Edge.Line.SetRate(500_000)
		s.lengthenRoutesOf(owner.Name, modemQueue/2)

		got := c.offer(0.5, 2*time.Minute)
		c.pages.Wait()
		got.add(c.takeCounts())
		if got.refused > 0 || got.served < 55 {
			t.Errorf("got %+v, want no refusal, and at least 55 pages", got)
		}
		if warnings := w.Warnings(); strings.Contains(warnings, refusalLog) {
			t.Errorf("warnings = %q, want none of refusals", warnings)
		}
	})
}

// serveDespite returns the outcomes of the pages that follow a disturbance. It also returns the time from the
// first to the last status that has named the owner's uplink.
func serveDespite(t *testing.T, w *mt.World, disturb func(*busySite)) (got crowdCounts, blamedFor time.Duration) {
	ctx, cancel := context.WithCancel(t.Context())
	s := &busySite{deployer: newDeployer(t, w), ctx: ctx}
	defer s.tasks.Wait()
	defer cancel()
	w.NewMachine(s.site).File.FollowRevisions = true // so that three remain after a takeover
	w.StartAll()
	for _, m := range w.Machines {
		m.Edge.Line.SetRate(busyLine)
	}
	c := newStrangers(w, s.site, 60, netprofile.Public())
	c.offer(busyRate, time.Minute)

	disturb(s)
	const step = 5 * time.Second
	var firstBlame time.Duration
	for elapsed := step; elapsed <= 90*time.Second; elapsed += step {
		got.add(c.offer(busyRate, step))
		if anyStatusHas(w, "owner's uplink") {
			firstBlame = cmp.Or(firstBlame, elapsed)
			blamedFor = elapsed - firstBlame + step
		}
	}
	cancel()
	c.pages.Wait()
	got.add(c.takeCounts())
	return got, blamedFor
}
