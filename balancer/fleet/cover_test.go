package fleet

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/switches"
)

const (
	// renewalTime is how long it takes until every lane has a new lease, even after a gap.
	renewalTime = 13 * time.Minute
	// earliestRenewal bounds how long before its end the schedule replaces a lease.
	earliestRenewal = 2 * time.Minute
)

// withdrawals returns how many leases each LeaseSet has dropped ahead of any schedule, if it has dropped any.
func withdrawals(all []publication) (counts []int) {
	for i, next := range all[1:] {
		n := 0
		for _, l := range all[i].Leases {
			if l.End.Sub(next.at) > earliestRenewal && !slices.ContainsFunc(next.Leases, l.SameTunnel) {
				n++
			}
		}
		if n > 0 {
			counts = append(counts, n)
		}
	}
	return counts
}

// failTunnels lets the tunnels of some lanes fail together. Their routers keep a spare, which is too old to be listed.
func (w *world) failTunnels(lanes ...int) {
	var failed []i2p.Lease
	w.fleet.mu.Lock()
	for _, i := range lanes {
		failed = append(failed, w.fleet.pool.lanes[i].current.lease)
	}
	w.fleet.mu.Unlock()

	hasFailed := func(t tunnel.Supplied) bool { return slices.ContainsFunc(failed, t.Lease.SameTunnel) }
	w.do(func() {
		for _, r := range w.routers {
			r.tunnels = append(r.tunnels, tunnel.Supplied{Lease: i2p.Lease{Tunnel: 1, End: time.Now()}})
			w.reportLocked(r)
			r.tunnels = slices.DeleteFunc(r.tunnels, hasFailed)
			w.reportLocked(r)
		}
	})
}

// withdrawnBy returns the number of leases that an event removes from a settled LeaseSet.
func withdrawnBy(t *testing.T, seed byte, routers int, event func(*world)) (n int) {
	runWorld(t, seed, routers, func(w *world) {
		time.Sleep(3 * time.Minute)
		began := time.Now()
		event(w)
		time.Sleep(time.Minute)
		for _, count := range withdrawals(w.publishedSince(began)) {
			n += count
		}
	})
	return n
}

// TestFailedTunnelsCoverLosses fails the tunnel of lane 0. The machine with that lane has two leases in a cluster of three, and
// three in a cluster of two.
func TestFailedTunnelsCoverLosses(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const seeds = 40
	fail := func(w *world) { w.failTunnels(0) }

	bySize := map[int]int{}
	for seed := range byte(seeds) {
		n := withdrawnBy(t, seed, 1, fail)
		bySize[n]++
		if got := withdrawnBy(t, seed, 3, fail); got != n {
			t.Errorf("seed %d: three routers withdraw %d leases, want %d as one router does", seed, got, n)
		}
	}
	if len(bySize) != 3 || bySize[1] < seeds/8 || bySize[2] < seeds/2 {
		t.Errorf("failures by leases withdrawn = %v, want about a quarter with one, most with two, and a few with three", bySize)
	}
}

// TestCoverCostsNoNeededLease has the events that must not take working leases along.
func TestCoverCostsNoNeededLease(t *testing.T) {
	for name, test := range map[string]struct {
		routers int
		event   func(*world)
		want    int
	}{
		"a router with one lease is lost": {3, func(w *world) { w.setDown(2, true) }, 1},
		"two tunnels fail together":       {1, func(w *world) { w.failTunnels(0, 1) }, 2},
		"a tunnel fails while others cannot be replaced": {1, func(w *world) {
			w.do(func() { w.routers[0].refusing = true })
			w.failTunnels(2, 3)
			time.Sleep(5 * time.Second)
			w.failTunnels(0)
		}, 3},
	} {
		for seed := range byte(8) {
			if got := withdrawnBy(t, seed, test.routers, test.event); got != test.want {
				t.Errorf("%s, seed %d: %d leases withdrawn, want %d", name, seed, got, test.want)
			}
		}
	}
}

func TestShareIsNeverAllLeases(t *testing.T) {
	runWorld(t, 1, 1, func(w *world) {
		time.Sleep(3 * time.Minute)
		f := w.fleet
		f.mu.Lock()
		defer f.mu.Unlock()

		f.withdrawShareLocked(1, 2, time.Now())
		f.withdrawShareLocked(0, 2, time.Now())
		if got := f.pool.listed(); got != 3 {
			w.t.Errorf("%d leases remain, want the 3 of the even lanes", got)
		}
	})
}

func TestCoverNotifiesNoVisitor(t *testing.T) {
	for seed := range byte(8) {
		runWorld(t, seed, 3, func(w *world) {
			time.Sleep(3 * time.Minute)
			w.failTunnels(0)
			time.Sleep(time.Minute)

			w.mu.Lock()
			defer w.mu.Unlock()
			if len(w.announced) > 0 {
				w.t.Errorf("seed %d: %d losses announced, want none", seed, len(w.announced))
			}
		})
	}
}

func TestReturnDoesNotShow(t *testing.T) {
	for lost := range 3 {
		runWorld(t, 1, 3, func(w *world) {
			time.Sleep(3 * time.Minute)
			w.setDown(lost, true)
			time.Sleep(time.Minute)

			began := time.Now()
			w.setDown(lost, false)
			time.Sleep(renewalTime)
			if got := withdrawals(w.publishedSince(began)); len(got) > 0 {
				w.t.Errorf("withdrawals after the return of router %d = %v, want none", lost, got)
			}
			w.checkLanesAreHome()
		})
	}
}

// checkLanesAreHome checks that every router is a home, and has the leases of its lanes.
func (w *world) checkLanesAreHome() {
	w.t.Helper()
	w.fleet.mu.Lock()
	defer w.fleet.mu.Unlock()
	for i, l := range w.fleet.pool.lanes {
		want := w.routers[i%len(w.routers)].name
		if l.current != nil && l.current.router.name != want {
			w.t.Errorf("lane %d has a lease of %s, want %s", i, l.current.router.name, want)
		}
	}
}

// TestReturnRelievesTheOnlyRouter checks that the leases vanish before their successors are listed, as after a failed tunnel.
func TestReturnRelievesTheOnlyRouter(t *testing.T) {
	runWorld(t, 1, 2, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.setDown(1, true)
		time.Sleep(time.Minute)

		began := time.Now()
		w.setDown(1, false)
		w.checkOffered("r00:3 r01:2")
		time.Sleep(time.Minute)
		all := w.publishedSince(began)
		if got := fmt.Sprint(withdrawals(all)); got != "[2]" || len(all[1].Leases) != 3 {
			w.t.Errorf("withdrawals = %s in %v, want one of two leases, which leaves three", got, all)
		}
	})
}

// TestWithdrawnLeaseReturnsOnlyIfNeeded crashes the leader's process. Its router returns with its tunnels, before any
// other has built one for its lanes.
func TestWithdrawnLeaseReturnsOnlyIfNeeded(t *testing.T) {
	for _, othersFail := range []bool{false, true} {
		runWorld(t, 1, 3, func(w *world) {
			time.Sleep(3 * time.Minute)
			w.do(func() {
				for _, r := range w.routers {
					r.refusing = true
				}
			})
			old := w.tunnelsOf(0)
			comeBack := w.cutOff(0)
			w.elect()
			time.Sleep(3 * time.Second)
			if othersFail {
				w.failTunnels(1, 4)
			}

			comeBack()
			time.Sleep(time.Minute)
			isOld := func(l i2p.Lease) bool { return slices.ContainsFunc(old, l.SameTunnel) }
			if got := slices.ContainsFunc(w.last().Leases, isOld); got != othersFail {
				w.t.Errorf("with one lease left: %v; a withdrawn lease is listed again: %v", othersFail, got)
			}
		})
	}
}

func TestOnlyNewFailuresMakeALeaderPublish(t *testing.T) {
	for _, isUnlisted := range []bool{false, true} {
		r := &router{route: &controlpb.OwnerReport_Route{State: ctlwire.Down, Unlisted: isUnlisted}}
		if got := r.mayHaveDeadLeases(); got == isUnlisted {
			t.Errorf("mayHaveDeadLeases = %v for a router that is down, with unlisted = %v", got, isUnlisted)
		}
	}
}
