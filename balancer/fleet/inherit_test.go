package fleet

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/switches"
)

// deletedBeforeExpiry is how long before its expiry i2pd's floodfills may delete a LeaseSet.
const deletedBeforeExpiry = 51 * time.Second

// publishedSince returns the LeaseSet that the netDB had at a time, and all later ones.
func (w *world) publishedSince(at time.Time) []publication {
	w.last()
	w.mu.Lock()
	defer w.mu.Unlock()
	first := len(w.published) - 1
	for first > 0 && !w.published[first].at.Before(at) {
		first--
	}
	return slices.Clone(w.published[first:])
}

// TestReturnNeverShortensTheLeaseSet lets a router return with old leases, whose lanes were filled again meanwhile.
func TestReturnNeverShortensTheLeaseSet(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, ret := range map[string]func(w *world, comeBack func()){
		"to the same leader": func(_ *world, comeBack func()) { comeBack() },
		"long after an election": func(w *world, comeBack func()) {
			w.elect()
			time.Sleep(30 * time.Second)
			comeBack()
		},
		"before a new leader has signed": func(w *world, comeBack func()) {
			w.elect()
			comeBack()
		},
		"during an election": func(w *world, comeBack func()) {
			w.stop()
			comeBack()
			w.elect()
		},
		"as the first to reach a new leader": func(w *world, comeBack func()) {
			w.stop()
			comeBack()
			w.do(func() { slices.Reverse(w.routers) })
			w.elect()
		},
	} {
		t.Run(name, func(t *testing.T) {
			for away := range 3 {
				runWorld(t, 1, 3, func(w *world) {
					time.Sleep(6 * time.Minute)
					comeBack := w.cutOff(away)
					time.Sleep(2 * time.Minute)

					began := time.Now()
					ret(w, comeBack)
					time.Sleep(5 * time.Minute)
					all := w.publishedSince(began)
					for i, next := range all[1:] {
						if setback := all[i].Expires.Sub(next.Expires); setback > 0 {
							w.t.Errorf("router %d: the expiry has moved back by %v at %v", away, setback, next.at)
						}
					}
				})
			}
		})
	}
}

// TestReturnReplacesNoSignedLease checks the lanes that do not determine the LeaseSet's expiry.
func TestReturnReplacesNoSignedLease(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		time.Sleep(6 * time.Minute)
		old := w.tunnelsOf(0)
		comeBack := w.cutOff(0)
		time.Sleep(time.Minute)
		w.elect()
		time.Sleep(30 * time.Second)
		comeBack()
		began := time.Now()
		time.Sleep(time.Minute)

		isOld := func(l i2p.Lease) bool { return slices.ContainsFunc(old, l.SameTunnel) }
		for _, p := range w.publishedSince(began) {
			if slices.ContainsFunc(p.Leases, isOld) {
				w.t.Errorf("LeaseSet %v has a lease from before the router's absence", p)
			}
		}
	})
}

// TestFaultyRouterClaimsYoungerLeases checks that such claims get a router only one lane of the others.
func TestFaultyRouterClaimsYoungerLeases(t *testing.T) {
	for _, faulty := range []int{0, 2} { // the last and the first to reach the leader
		runWorld(t, 1, 3, func(w *world) {
			time.Sleep(3 * time.Minute)
			name := w.routers[faulty].name
			own := w.holders()[name]
			w.do(func() {
				r := w.routers[faulty]
				r.tunnels = nil
				for lane := range 5 {
					s := slot{}
					s.Lane = lane
					s.End = time.Now().Add(9*time.Minute + time.Duration(lane)*time.Second)
					r.tunnels = append(r.tunnels, tunnel.Supplied{Order: s.id(), Lease: i2p.Lease{Tunnel: uint32(lane + 1), End: s.End}})
				}
			})
			w.elect()
			time.Sleep(time.Minute)
			if got := w.holders(); got[name] > own+1 {
				w.t.Errorf("leases = %v, want at most %d on %s", got, own+1, name)
			}
		})
	}
}

// TestMissedRenewalIsMadeUp has no leader while the last lease of a cold start is due for its early renewal.
func TestMissedRenewalIsMadeUp(t *testing.T) {
	for _, left := range []time.Duration{85 * time.Second, 70 * time.Second, 60 * time.Second} {
		runWorld(t, 1, 3, func(w *world) {
			time.Sleep(5 * time.Minute)
			expires := w.last().Expires
			w.stop()
			time.Sleep(time.Until(expires) - left)
			w.elect()

			time.Sleep(time.Until(expires) - deletedBeforeExpiry)
			if got := w.last().Expires; !got.After(expires) {
				w.t.Errorf("leader elected %v before the expiry: the LeaseSet has %v left, want a newer one", left, time.Until(got))
			}
		})
	}
}

// TestScheduleNeedsNoHaste checks that a site without failures lists only scheduled leases, once it has renewed its first.
func TestScheduleNeedsNoHaste(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for seed := range byte(4) {
		runWorld(t, seed, 3, func(w *world) {
			time.Sleep(spreadTime)
			for range 30 * time.Minute / (5 * time.Second) {
				time.Sleep(5 * time.Second)
				w.fleet.mu.Lock()
				left := time.Until(w.fleet.pool.expiry())
				isYoungAndUnscheduled := func(l *lane) bool {
					return l.current != nil && !l.current.scheduled() && time.Until(l.current.End) > 9*time.Minute
				}
				hasty := w.fleet.pool.count(isYoungAndUnscheduled)
				w.fleet.mu.Unlock()
				if hasty > 0 {
					w.t.Fatalf("seed %d: %d new leases are unscheduled, with %v left; want none", seed, hasty, left)
				}
			}
		})
	}
}
