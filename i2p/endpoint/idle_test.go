package endpoint_test

import (
	"flag"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/mimic"
)

var idleSeeds = flag.Int("seeds", 4, "number of seeds for TestIdleVisitorsWaitLess")

const (
	idleRunTime  = 45 * time.Minute
	idleStep     = 5 * time.Second
	longestIdle  = 20 * time.Minute
	visitEvery   = 90 * time.Second
	idleLanes    = 5
	unlistDelay  = 10 * time.Second
	meanLifetime = 40 * time.Minute // of a tunnel's hops, so that a fifth of all tunnels die
	meanUptime   = 20 * time.Minute // of the site's process, which keeps its tunnels
	// i2pd uses no lease that ends within this time, and looks the site up if no other remains.
	leaseThreshold = 51 * time.Second
)

// A simTunnel is a lease with its fate.
type simTunnel struct {
	i2p.Lease
	listAt, unlistAt, diesAt time.Time
}

// planTunnels returns a site's tunnels, from a cold start, on the schedule that it shares with i2pd.
func planTunnels(site *party, random *rand.Rand, start time.Time) (all []simTunnel) {
	var seed [32]byte
	for i := range seed {
		seed[i] = byte(random.Uint32())
	}
	schedule := mimic.NewSchedule(seed)
	for lane := range idleLanes {
		slot := mimic.Slot{ListAt: start, End: start.Add(10 * time.Minute)}
		for slot.ListAt.Sub(start) < idleRunTime {
			tunnel := simTunnel{Lease: site.lease(uint32(len(all)+1), slot.End), listAt: slot.ListAt, unlistAt: slot.End}
			tunnel.diesAt = slot.ListAt.Add(time.Duration(random.ExpFloat64() * float64(meanLifetime)))
			next, renewed := schedule.Renewal(lane, slot.End)
			if renewed {
				tunnel.unlistAt = next.ListAt
			}
			if noticed := tunnel.diesAt.Add(unlistDelay); noticed.Before(tunnel.unlistAt) {
				tunnel.unlistAt, renewed = noticed, false
			}
			if !renewed {
				next = schedule.Replacement(lane, tunnel.unlistAt)
			}
			all, slot = append(all, tunnel), next
		}
	}
	return all
}

// waits sums, over visitors' returns, the probabilities that i2pd's first lease is dead, which costs it 9 s, and
// that its second choice fails too.
type waits struct{ returns, once, long float64 }

// add counts the return of a visitor that holds some leases, while the netDB has others.
func (w *waits) add(held, published []i2p.Lease, tunnels []simTunnel) {
	now := time.Now()
	isTooOld := func(l i2p.Lease) bool { return l.End.Sub(now) < leaseThreshold }
	usable := slices.DeleteFunc(slices.Clone(held), isTooOld)
	if len(usable) == 0 {
		usable = slices.DeleteFunc(slices.Clone(published), isTooOld)
	}
	if len(usable) == 0 {
		usable = published
	}
	var dead float64
	for _, l := range usable {
		if tunnels[l.Tunnel-1].diesAt.Before(now) {
			dead++
		}
	}

	n := float64(len(usable))
	w.returns++
	if dead == n {
		w.once, w.long = w.once+1, w.long+1
	} else if dead > 0 {
		w.once, w.long = w.once+dead/n, w.long+dead/n*(dead-1)/(n-1)
	}
}

// A comparison has the waits of the same returns at a server tunnel, and at an Endpoint.
type comparison struct{ serverTunnel, onelease waits }

// An idleVisitor has visited both sites. A server tunnel sends no notices, so its copy of that LeaseSet stays.
type idleVisitor struct {
	*party
	since         time.Time
	first, latest []i2p.Lease
}

// compareIdleVisitors adds to the comparison of each idle time what would happen if a visitor returned then.
func compareIdleVisitors(n *leaseNet, seed uint64, of func(idle time.Duration) []*comparison) {
	random, site, start := rand.New(rand.NewPCG(seed, 0)), n.newParty(0), time.Now()
	tunnels := planTunnels(site, random, start)
	var (
		published []i2p.Lease
		visitors  []*idleVisitor
	)
	for elapsed := time.Duration(0); elapsed < idleRunTime; elapsed += idleStep {
		time.Sleep(time.Until(start.Add(elapsed)))
		now := time.Now()
		var listed []i2p.Lease
		for _, tunnel := range tunnels {
			if !tunnel.listAt.After(now) && tunnel.unlistAt.After(now) {
				listed = append(listed, tunnel.Lease)
			}
		}
		if len(listed) == 0 { // all have expired together, and neither site can be reached
			continue
		}
		restarts := random.Float64() < float64(idleStep)/float64(meanUptime)
		if restarts {
			site.restart()
		}
		if restarts || !slices.Equal(listed, published) {
			published = listed
			site.list(published, site.ReplaceLeaseSet)
		}

		visitors = slices.DeleteFunc(visitors, func(v *idleVisitor) bool { return now.Sub(v.since) > longestIdle })
		for _, v := range visitors {
			if ls := v.LeaseSet(site.hash()); ls != nil { // a router keeps it longer than the session
				v.latest = ls.Leases
			}
			for _, c := range of(now.Sub(v.since)) {
				c.serverTunnel.add(v.first, published, tunnels)
				c.onelease.add(v.latest, published, tunnels)
			}
		}
		if elapsed%visitEvery == 0 && elapsed+longestIdle <= idleRunTime {
			lifetime := 4*time.Minute + time.Duration(random.Int64N(int64(6*time.Minute)))
			visitors = append(visitors, &idleVisitor{n.newVisitor(site, lifetime), now, published, published})
		}
	}
}

// TestIdleVisitorsWaitLess compares a site with a server tunnel that has the same tunnels and the same failures.
// Only the site restarts.
func TestIdleVisitorsWaitLess(t *testing.T) {
	var all, early, late comparison
	of := func(idle time.Duration) []*comparison {
		if idle < 10*time.Minute {
			return []*comparison{&all, &early}
		}
		return []*comparison{&all, &late}
	}
	for seed := range *idleSeeds {
		withLeaseNet(t, func(n *leaseNet) { compareIdleVisitors(n, uint64(seed), of) })
	}

	for i, c := range []comparison{all, early, late} {
		percent := 100 / c.onelease.returns
		t.Logf("idle for %s minutes: %.2f %% try a dead lease, and %.2f %% wait over 15 s; at a server tunnel %.2f %% and %.2f %%",
			[]string{"0 to 20", "0 to 10", "10 to 20"}[i], percent*c.onelease.once, percent*c.onelease.long, percent*c.serverTunnel.once, percent*c.serverTunnel.long)
	}
	if got, floor := all.onelease, all.serverTunnel; got.once > floor.once || got.long > floor.long {
		t.Errorf("waits = %+v, want no more than at a server tunnel: %+v", got, floor)
	}
}
