package fleet

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/switches"
)

const (
	seeds    = 2
	observed = time.Hour
)

func idle(*world) { time.Sleep(observed) }

// requireSame compares two histories. It ignores what was published after the observed period.
func requireSame(t *testing.T, got, want []publication) {
	t.Helper()
	describe := func(all []publication, i int) string {
		if i < len(all) && all[i].at.Sub(all[0].at) < observed-time.Minute {
			return all[i].String()
		}
		return "nothing"
	}
	if len(want) < 10 {
		t.Fatalf("%d LeaseSets to compare with, want at least 10", len(want))
	}
	for i := range max(len(got), len(want)) {
		if describe(got, i) != describe(want, i) {
			t.Fatalf("LeaseSet %d: %s, want %s", i, describe(got, i), describe(want, i))
		}
	}
}

// TestScheduleIgnoresRouters checks that any number of routers publish the same dates and lease ends
// in the same seconds, all through one router.
func TestScheduleIgnoresRouters(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for seed := range byte(seeds) {
		want := runWorld(t, seed, 1, idle)
		for _, routers := range []int{3, 5, 16} {
			got := runWorld(t, seed, routers, idle)
			requireSame(t, got, want)
			if i := slices.IndexFunc(got, func(p publication) bool { return p.by != got[0].by }); i >= 0 {
				t.Errorf("LeaseSet %d was published by %s, and the first by %s; want one publisher", i, got[i].by, got[0].by)
			}
		}
	}
}

// TestPlannedChanges checks that a site publishes exactly what an undisturbed site on one router does.
func TestPlannedChanges(t *testing.T) {
	switches.SkipUnlessSlow(t)
	repeat := func(change func(*world)) func(*world) {
		return func(w *world) {
			for range 12 {
				w.awaitQuiet()
				change(w)
				time.Sleep(97 * time.Second)
			}
		}
	}
	for name, change := range map[string]func(*world){
		"router added": func(w *world) {
			w.add("a")
			time.Sleep(15 * time.Minute)
			for start := time.Now(); w.holders()["a"] == 0; time.Sleep(time.Second) {
				if time.Since(start) > 3*time.Minute {
					w.t.Fatalf("leases = %v, want one on the new router", w.holders())
				}
			}
		},
		"publisher drained and restarted": func(w *world) {
			w.drain("r00", true)
			start := time.Now()
			for w.fleet.Status().GetFrontends()[0].GetDrainUntilMs() != 0 {
				time.Sleep(time.Second)
			}
			if took := time.Since(start); took > 11*time.Minute {
				w.t.Errorf("the drain took %v, want at most 11m", took)
			}
			w.setDown(0, true)
			time.Sleep(time.Minute)
			w.setDown(0, false)
			w.drain("r00", false)
		},
		"leader changed": repeat((*world).elect),
		"owner changed":  repeat((*world).replaceOwner),
		"builds refused": func(w *world) {
			w.do(func() { w.routers[0].refusing = true })
			time.Sleep(30 * time.Minute)
			if n := w.holders()["r00"]; n != 0 {
				w.t.Errorf("the refusing router has %d leases, want 0", n)
			}
			w.do(func() { w.routers[0].refusing = false })
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range byte(seeds) {
				requireSame(t, runWorld(t, seed, 3, func(w *world) {
					end := time.Now().Add(observed)
					time.Sleep(7*time.Minute + time.Duration(seed)*83*time.Second)
					change(w)
					time.Sleep(time.Until(end))
				}), runWorld(t, seed, 1, idle))
			}
		})
	}
}

// TestReachableAfterElection checks that a new leader with a new owner reports a working site as
// reachable before the netDB has answered, and that a new site is not reported so.
func TestReachableAfterElection(t *testing.T) {
	runWorld(t, 1, 1, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.do(func() { w.routers[0].slow = true })
		w.elect()
		time.Sleep(time.Second)
		if text := w.fleet.Status().GetUnreachable(); text != "" {
			w.t.Errorf("the new leader reports %q, want a reachable site", text)
		}
		w.do(func() { w.routers[0].tunnels = nil })
		w.elect()
		time.Sleep(time.Second)
		if w.fleet.Status().GetUnreachable() == "" {
			w.t.Error("a site whose new leases are not published yet is reported as reachable")
		}
	})
}

// TestLeasesStaySpread checks that the schedule's gaps always leave three leases on two routers.
func TestLeasesStaySpread(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for routers := 2; routers <= 3; routers++ {
		runWorld(t, byte(routers), routers, func(w *world) {
			for range 3 * time.Hour / (5 * time.Second) {
				time.Sleep(5 * time.Second)
				leases, holders := 0, 0
				w.fleet.mu.Lock()
				for _, r := range w.fleet.routers {
					leases, holders = leases+len(r.offeredLeases), holders+min(len(r.offeredLeases), 1)
				}
				w.fleet.mu.Unlock()
				if leases < 3 || leases > 5 || holders < 2 {
					w.t.Fatalf("%d leases on %d of %d routers, want 3 to 5 on at least 2", leases, holders, routers)
				}
			}
		})
	}
}

// TestFloodfillsKeepTheLeaseSet checks that each LeaseSet is replaced before i2pd may delete it, although
// the leases of a cold start end together.
func TestFloodfillsKeepTheLeaseSet(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for seed := range byte(8) {
		all := runWorld(t, seed, 1, idle)
		for i, next := range all[1:] {
			if left := all[i].Expires.Sub(next.at); left <= deletedBeforeExpiry {
				t.Errorf("seed %d: LeaseSet %d is replaced %v before it expires, want more than %v", seed, i, left, deletedBeforeExpiry)
			}
		}
	}
}

func TestEarlyRenewalUsesTwoRouters(t *testing.T) {
	for routers := 2; routers <= 3; routers++ {
		runWorld(t, byte(routers), routers, func(w *world) {
			isNew := func(l i2p.Lease) bool { return time.Until(l.End) > 9*time.Minute }
			holders := func() (n int) {
				w.fleet.mu.Lock()
				defer w.fleet.mu.Unlock()
				for _, r := range w.fleet.routers {
					if slices.ContainsFunc(r.offeredLeases, isNew) {
						n++
					}
				}
				return n
			}

			time.Sleep(3 * time.Minute)
			for holders() == 0 {
				time.Sleep(time.Second)
			}
			time.Sleep(5 * time.Second)
			if got := holders(); got != 2 {
				w.t.Errorf("%d of %d routers have a renewed lease, want 2", got, routers)
			}
		})
	}
}

// TestDeadLeases checks that a dead lease leaves the netDB within 1.5 s, whether its tunnel or its
// router has died, and that a repaired router gets its lanes back.
func TestDeadLeases(t *testing.T) {
	for name, kill := range map[string]func(*world){
		"tunnel": func(w *world) {
			w.do(func() {
				w.routers[1].tunnels = w.routers[1].tunnels[1:]
				w.reportLocked(w.routers[1])
			})
		},
		"router": func(w *world) { w.setDown(1, true) },
	} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, 3, func(w *world) {
				time.Sleep(3 * time.Minute)
				for range 2 { // the second death comes too soon for an ordinary publication
					kill(w)
					time.Sleep(1500 * time.Millisecond) // dates are a second apart
					if got := w.holders(); got["dead"] != 0 {
						w.t.Errorf("leases after 1.5 s = %v, want no dead one", got)
					}
					if w.routers[1].down {
						w.setDown(1, false)
					}
					time.Sleep(3 * time.Second)
				}
				time.Sleep(30 * time.Second)
				if got := w.holders(); got["r00"]+got["r01"]+got["r02"] != 5 {
					w.t.Errorf("leases after the repair = %v, want 5 live ones", got)
				}
				time.Sleep(renewalTime)
				w.checkLanesAreHome()
			})
		})
	}
}

// TestSpareIsListed checks that a site without leases lists a spare tunnel without waiting for a build.
func TestSpareIsListed(t *testing.T) {
	runWorld(t, 1, 6, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.do(func() {
			r := w.routers[5]
			r.refusing, r.tunnels = true, []tunnel.Supplied{{Lease: i2p.Lease{Tunnel: 7, End: time.Now().Add(5 * time.Minute)}}}
			w.reportLocked(r)
		})
		for i := range 5 {
			w.setDown(i, true)
		}
		time.Sleep(time.Second)
		if got, want := fmt.Sprint(w.holders()), "map[r05:1]"; got != want {
			w.t.Errorf("leases = %s, want %s", got, want)
		}
	})
}

func TestFastDrain(t *testing.T) {
	runWorld(t, 1, 2, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.drain("r00", true)
		w.fleet.Unlist("r00")
		time.Sleep(time.Second)
		if got := w.holders(); len(got) != 1 || got["r01"] < 2 {
			w.t.Errorf("leases after a second = %v, want only those of r01", got)
		}
	})
}

// TestNewKeysArePublished checks that a change of leader or owner is not concealed if the LeaseSet
// needs another key.
func TestNewKeysArePublished(t *testing.T) {
	runWorld(t, 1, 2, func(w *world) {
		for i, change := range []func(){w.replaceOwner, w.elect} {
			time.Sleep(time.Minute)
			w.mu.Lock()
			w.key++
			w.mu.Unlock()
			change()
			time.Sleep(time.Second)
			if got := w.last().Keys[0].Key[0]; got != byte(i+1) {
				w.t.Errorf("the netDB has key %d, want %d", got, i+1)
			}
		}
	})
}

// TestGatewaySet checks that a router is told only gateways that it has named itself, and that any
// number of routers together use as many gateways as one router knows.
func TestGatewaySet(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, routers := range []int{1, 3, 5, 16} {
		runWorld(t, 1, routers, func(w *world) {
			all := map[i2p.Hash]bool{}
			for range 25 {
				time.Sleep(sampleInterval)
				w.fleet.mu.Lock()
				for i, l := range w.fleet.pool.lanes {
					for _, gateway := range l.gateways {
						all[gateway] = true
					}
					if l.current != nil && !slices.Contains(w.routers[i%routers].peers, l.current.lease.Gateway) {
						w.t.Errorf("lane %d has a gateway that its router has not named", i)
					}
				}
				w.fleet.mu.Unlock()
			}
			if len(all) < 170 || len(all) > 230 {
				w.t.Errorf("%d routers that know 200 peers each use %d gateways, want about 200", routers, len(all))
			}
		})
	}
}

// TestFaultyRouterKeepsToItsLanes checks that a router cannot take the others' leases by claiming
// their orders to a new leader.
func TestFaultyRouterKeepsToItsLanes(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.do(func() {
			for _, t := range slices.Concat(w.routers[0].tunnels, w.routers[1].tunnels) {
				t.Lease.Tunnel++
				w.routers[2].tunnels = append(w.routers[2].tunnels, t)
			}
		})
		w.elect()
		time.Sleep(time.Minute)
		if got, want := fmt.Sprint(w.holders()), "map[r00:2 r01:2 r02:1]"; got != want {
			w.t.Errorf("leases = %s, want %s", got, want)
		}
	})
}

// TestLyingPublisher checks that another router takes over from a publisher that only pretends to
// publish, while the netDB's last LeaseSet still has a live lease.
func TestLyingPublisher(t *testing.T) {
	runWorld(t, 1, 2, func(w *world) {
		time.Sleep(30 * time.Minute)
		w.do(func() { w.routers[0].lying = true })
		for range 15 * 60 {
			time.Sleep(time.Second)
			if got := w.holders(); got["r00"]+got["r01"] == 0 {
				w.t.Fatalf("leases in the netDB = %v, want a live one", got)
			}
		}
		if by := w.last().by; by != "r01" {
			w.t.Errorf("the last publisher is %s, want r01", by)
		}
	})
}

// TestColdStartIsReachableThroughSpares starts with a LeaseSet of spare tunnels. Ordered ones replace those
// immediately, but reach the netDB only after i2pd's delay.
func TestColdStartIsReachableThroughSpares(t *testing.T) {
	faults := map[string]func(r *fakeRouter){
		"none":             nil,
		"the spares fail":  func(r *fakeRouter) { r.tunnels = slices.DeleteFunc(r.tunnels, isSpare) },
		"the router hangs": func(r *fakeRouter) { r.suspected = true },
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, 0, func(w *world) {
				r := newFakeRouter("r00")
				for id := range uint32(2) {
					r.tunnels = append(r.tunnels, tunnel.Supplied{Lease: i2p.Lease{Tunnel: id + 1, End: time.Now().Add(9 * time.Minute)}})
				}
				r.buildDelay = 500 * time.Millisecond
				r.confirmDelay = 7 * time.Second
				w.do(func() {
					w.routers = append(w.routers, r)
					w.attachLocked(r)
					w.reportRoutesLocked()
				})

				time.Sleep(5 * time.Second)
				if err := w.fleet.check(); !errors.Is(err, leaseplan.ErrPending) {
					w.t.Errorf("before the netDB's confirmation: check = %v, want %v", err, leaseplan.ErrPending)
				}

				time.Sleep(5 * time.Second)
				if published, listed := len(w.last().Leases), w.fleet.plan.Status().Leases; published != 2 || listed != 5 {
					w.t.Fatalf("%d leases are published and %d listed, want 2 spares and 5 successors", published, listed)
				}
				if err := w.fleet.check(); err != nil {
					w.t.Errorf("after the netDB's confirmation: check = %v, want nil", err)
				}

				if fault != nil {
					w.do(func() {
						fault(r)
						w.reportLocked(r)
						w.reportRoutesLocked()
					})
				}
				for second := 11; second < 25; second++ {
					time.Sleep(time.Second)
					if err := w.fleet.check(); (err == nil) != (fault == nil) {
						w.t.Fatalf("after %d s: check = %v, want an error only after a fault", second, err)
					}
				}
			})
		})
	}
}

func isSpare(t tunnel.Supplied) bool { return t.Order == 0 }
