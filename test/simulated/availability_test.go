// Package simulated tests real routers in package netsim's model of the public network, on virtual
// time. ONELEASE_SOAK=1 selects the long forms. test/testkit/netsim/DESIGN.md has the results.
package simulated

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/frontend/driver"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/netsim"
)

const day = 24 * time.Hour

var soak = os.Getenv("ONELEASE_SOAK") == "1"

// shortOrSoak returns long in a soak run, and short otherwise.
func shortOrSoak[T any](short, long T) T {
	if soak {
		return long
	}
	return short
}

// simulate runs f in a new network, an hour before the routing keys rotate.
func simulate(t *testing.T, c netsim.Config, f func(*testing.T, *netsim.Network)) {
	switches.SkipUnlessLong(t) // simulates a large network
	var n *netsim.Network
	defer func() {
		if deadlock := recover(); deadlock != nil {
			n.KeepLog(t)
			panic(deadlock)
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, 1, 1, 23, 0, 0, 0, time.UTC)))
		n = netsim.New(t, c)
		f(t, n)
	})
}

// waitServed waits until a new visitor is served, and returns how long that took.
func waitServed(t *testing.T, site *netsim.Site, limit time.Duration) time.Duration {
	t.Helper()
	for waited := time.Duration(0); waited <= limit; waited += netsim.VisitDuration {
		if site.Visit().Served() {
			return waited
		}
	}
	t.Fatalf("no visitor served after %v; a lookup finds %s\nstatus: %v", limit, site.Explain(), site.Balancer.Status())
	return 0
}

// startSite starts a machine's router with a site, and waits until the site is served.
func startSite(t *testing.T, n *netsim.Network, m *netsim.Machine) (*router.Router, *netsim.Site) {
	t.Helper()
	r := m.Start()
	site := n.NewSite(r)
	waitServed(t, site, 5*time.Minute)
	return r, site
}

// A ratio counts successes among attempts.
type ratio struct{ successes, total int }

func (r *ratio) add(good bool) {
	r.total++
	if good {
		r.successes++
	}
}

func (r ratio) percent() float64 { return 100 * float64(r.successes) / float64(max(r.total, 1)) }
func (r ratio) String() string {
	return fmt.Sprintf("%.2f %% (%d of %d)", r.percent(), r.successes, r.total)
}

// An availabilityProbe visits a site every 15 s, and makes the site look up another site every
// minute.
type availabilityProbe struct {
	visits, liveLeases, lookups ratio
	lookupTimes                 []time.Duration
	lookupTargets               [30]*i2p.Keys // every other lookup reuses one of these
}

func (s *availabilityProbe) run(t *testing.T, n *netsim.Network, site *netsim.Site, d time.Duration) {
	var lookups sync.WaitGroup
	defer lookups.Wait()
	lookups.Go(func() {
		for range d / time.Minute {
			next := time.After(time.Minute)
			s.lookUp(t, n, site.Drivers[0])
			<-next
		}
	})
	const interval = 15 * time.Second
	for range d / interval {
		v := site.Visit()
		s.visits.add(v.Served())
		s.liveLeases.successes, s.liveLeases.total = s.liveLeases.successes+v.Live, s.liveLeases.total+v.Leases
		time.Sleep(interval - netsim.VisitDuration)
	}
}

func (s *availabilityProbe) lookUp(t *testing.T, n *netsim.Network, frontend *driver.Driver) {
	i := s.lookups.total % len(s.lookupTargets)
	if s.lookupTargets[i] == nil || i%2 == 0 {
		s.lookupTargets[i] = n.NewKeys()
	}
	n.Publish(s.lookupTargets[i])
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	start := time.Now()
	_, err := leaseplan.Find(ctx, s.lookupTargets[i].Destination.Hash(), frontend.FindSigned)
	s.lookups.add(err == nil)
	s.lookupTimes = append(s.lookupTimes, time.Since(start))
}

func (s *availabilityProbe) String() string {
	return fmt.Sprintf("served %v, live leases %v, lookups %v, median %v, p95 %v",
		s.visits, s.liveLeases, s.lookups, percentile(s.lookupTimes, 50), percentile(s.lookupTimes, 95))
}

// checkTargets checks the success targets of 99.9 % for visits and 99 % for lookups. A short run
// has too few samples to resolve these rates, so it may have a few more failures.
func (s *availabilityProbe) checkTargets(t *testing.T) {
	t.Helper()
	slack := shortOrSoak(3, 0)
	if s.visits.total-s.visits.successes > s.visits.total/1000+slack || s.lookups.total-s.lookups.successes > s.lookups.total/100+slack {
		t.Errorf("%v; want 99.9 %% served and 99 %% of lookups", s)
	}
}

func percentile(all []time.Duration, p int) time.Duration {
	return slices.Sorted(slices.Values(all))[(len(all)-1)*p/100].Round(100 * time.Millisecond)
}

// buildSuccessRate returns the success rate of the tunnel builds between two readings.
func buildSuccessRate(before, after router.BuildStats) ratio {
	total := func(b router.BuildStats) uint64 {
		return b.Succeeded + b.Refused + b.TimedOut + b.NoConnection + b.Failed
	}
	return ratio{int(after.Succeeded - before.Succeeded), int(total(after) - total(before))}
}

func liveHeapMiB() float64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc) / (1 << 20)
}

// TestAvailability checks that a site on one new router without an address stays reachable, and
// keeps finding other sites, while routers come and go, RouterInfos expire and the routing keys
// rotate.
func TestAvailability(t *testing.T) {
	var stores atomic.Int64
	simulate(t, netsim.Config{Seed: 1, Stored: func(netsim.Store) { stores.Add(1) }}, func(t *testing.T, n *netsim.Network) {
		if soak {
			n.Populate()
		}
		baseHeap := liveHeapMiB()
		r, site := startSite(t, n, n.NewMachine())
		var s availabilityProbe
		var heaps []float64
		for range shortOrSoak(1, 7) {
			s.run(t, n, site, shortOrSoak(4*time.Hour, day))
			status := r.Status()
			heaps = append(heaps, liveHeapMiB()-baseHeap)
			t.Logf("%v; %d routers, %d floodfills, %d connected, heap %.1f MiB", &s, status.Known, status.Floodfills, status.Connected, heaps[len(heaps)-1])
			if status.Floodfills < 200 || status.Known > 5000 || len(status.Problems) > 0 {
				t.Errorf("%d routers, %d floodfills, problems %v; want at most 5000 routers, at least 200 floodfills and no problems", status.Known, status.Floodfills, status.Problems)
			}
		}
		s.checkTargets(t)
		status := r.Status()
		t.Logf("builds %v %+v; %+v; %+v", buildSuccessRate(router.BuildStats{}, status.Builds), status.Builds, status.NetDB, status.Drops)
		if db := status.NetDB; status.Reseeds != 1 || db.PublicationsConfirmed < 10*max(db.PublicationsUnconfirmed, 1) {
			t.Errorf("%d reseeds, %+v; want 1 reseed, and nine in ten stores confirmed by their first lookup", status.Reseeds, db)
		}
		if minutes := int64(s.lookups.total); stores.Load() < minutes/10 || stores.Load() > minutes {
			t.Errorf("%d LeaseSet stores in %d minutes, want 1 to 10 in ten minutes", stores.Load(), minutes)
		}
		// Profiles are kept for 36 hours, so the second day is the first in a steady state.
		if soak && min(heaps[5], heaps[6]) > 1.15*max(heaps[1], heaps[2]) {
			t.Errorf("daily heap sizes = %.1f MiB, want at most 15%% growth", heaps)
		}
	})
}

// TestCongestion checks that the router recovers unaided from a period in which only 5 % of builds
// succeed.
func TestCongestion(t *testing.T) {
	simulate(t, netsim.Config{Seed: 2}, func(t *testing.T, n *netsim.Network) {
		r, site := startSite(t, n, n.NewMachine())
		time.Sleep(20 * time.Minute)
		var congestionProbe, recoveryProbe availabilityProbe
		initialBuilds := r.Status().Builds
		n.SetBuildSuccess(0.05)
		congestionProbe.run(t, n, site, shortOrSoak(30*time.Minute, day))
		t.Logf("during: builds %v, %v", buildSuccessRate(initialBuilds, r.Status().Builds), &congestionProbe)
		n.SetBuildSuccess(0.25)
		t.Logf("served %v after the congestion", waitServed(t, site, 3*time.Minute))
		time.Sleep(5 * time.Minute)
		recoveryProbe.run(t, n, site, shortOrSoak(30*time.Minute, 6*time.Hour))
		t.Logf("after: %v", &recoveryProbe)
		recoveryProbe.checkTargets(t)
	})
}

// TestSeveralRouters checks that three routers share one LeaseSet, and that the site survives the
// loss of two of them.
func TestSeveralRouters(t *testing.T) {
	simulate(t, netsim.Config{Seed: 3}, func(t *testing.T, n *netsim.Network) {
		a, b := n.NewMachine(), n.NewMachine()
		site := n.NewSite(n.NewMachine().Start(), a.Start(), b.Start())
		time.Sleep(5 * time.Minute)
		if s := site.Balancer.Status(); s.GetMerged().GetRouters() < 2 || s.GetNetDb().GetFoundMs() == 0 {
			t.Errorf("status = %v, want at least 2 routers and a confirmed publication", s)
		}
		a.SetUnplugged(true)
		b.SetUnplugged(true)
		time.Sleep(12 * time.Minute)
		waitServed(t, site, 2*time.Minute)
		if got := site.Balancer.Status().GetMerged().GetRouters(); got != 1 {
			t.Errorf("%d routers are listed, want 1", got)
		}
	})
}
