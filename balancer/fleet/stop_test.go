package fleet

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
)

func (w *world) beginStop(routers ...int) {
	w.do(func() {
		for _, i := range routers {
			w.routers[i].stopping = true
			w.reportLocked(w.routers[i])
		}
	})
}

// setExited ends a router's process, or starts another one that has its tunnels.
func (w *world) setExited(i int, exited bool) {
	w.do(func() {
		r := w.routers[i]
		r.down, r.stopping = exited, exited
		w.reportLocked(r)
		w.reportRoutesLocked()
	})
}

// TestQuickRestartsDoNotShow restarts a router every few minutes, for an hour. The LeaseSets must be those of an
// undisturbed site, except that a restart just before a slot may cost that slot.
func TestQuickRestartsDoNotShow(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const duration = time.Hour
	for seed := range byte(3) {
		want := runWorld(t, seed, 3, func(*world) { time.Sleep(duration) })
		got := runWorld(t, seed, 3, func(w *world) {
			end := time.Now().Add(duration)
			time.Sleep(spreadTime)
			for i := 0; time.Until(end) > 2*time.Minute; i++ {
				time.Sleep(70 * time.Second)
				w.beginStop(i % 3)
				time.Sleep(time.Second)
				w.setExited(i%3, true)
				time.Sleep(restartTimeout - 2*time.Second)
				w.setExited(i%3, false)
			}
			time.Sleep(time.Until(end))
		})
		if !slices.EqualFunc(got, want, func(a, b publication) bool { return a.String() == b.String() }) {
			t.Errorf("seed %d: publications with restarts:\n%v\nwant:\n%v", seed, got, want)
		}
	}
}

func TestLastingStopIsUnlisted(t *testing.T) {
	for _, exits := range []bool{false, true} {
		t.Run(fmt.Sprint("exits=", exits), func(t *testing.T) {
			runWorld(t, 1, 3, func(w *world) {
				time.Sleep(3 * time.Minute)
				before := w.holders()
				w.beginStop(1)
				if exits {
					w.setExited(1, true)
				}
				time.Sleep(restartTimeout - time.Second)
				if got := w.holders(); !maps.Equal(got, before) {
					w.t.Errorf("leases while a restart is possible = %v, want %v", got, before)
				}

				for range 15 {
					time.Sleep(2 * time.Second)
					if got := w.holders(); len(got) != 2 || got["r00"] == 0 || got["r02"] == 0 {
						w.t.Fatalf("leases during the stop = %v, want only those of r00 and r02", got)
					}
					time.Sleep(time.Minute)
				}
				w.setExited(1, false)
				time.Sleep(renewalTime)
				w.checkLanesAreHome()
			})
		})
	}
}

// TestStoppingRouterGetsNoLease stops a router that has already built the tunnel for a slot.
func TestStoppingRouterGetsNoLease(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		var built i2p.Lease
		var builder int
		for time.Sleep(3 * time.Minute); built.Tunnel == 0; time.Sleep(time.Second) {
			w.fleet.mu.Lock()
			for _, l := range w.fleet.pool.lanes {
				if l.next != nil && time.Until(l.next.ListAt) < 3*time.Second && time.Until(l.next.ListAt) > 2*time.Second {
					r, lease := l.next.delivered()
					built, builder = lease, slices.Index(w.fleet.routers, r)
				}
			}
			w.fleet.mu.Unlock()
		}
		w.beginStop(builder)
		for range 60 {
			time.Sleep(time.Second)
			if signed := w.fleet.plan.Status().Current; slices.ContainsFunc(signed.Leases, built.SameTunnel) {
				w.t.Fatal("a LeaseSet lists the new tunnel of a stopping router")
			}
		}
	})
}

// TestLastRoutersKeepTheirLeases stops all routers that work, so that none can replace another.
func TestLastRoutersKeepTheirLeases(t *testing.T) {
	for _, routers := range [][]int{{0}, {0, 1, 2}} {
		want := runWorld(t, 1, len(routers), func(*world) { time.Sleep(20 * time.Minute) })
		got := runWorld(t, 1, len(routers), func(w *world) {
			time.Sleep(3 * time.Minute)
			w.beginStop(routers...)
			time.Sleep(17 * time.Minute)
		})
		if !slices.EqualFunc(got, want, func(a, b publication) bool { return a.String() == b.String() }) {
			t.Errorf("publications while all %d routers stop:\n%v\nwant:\n%v", len(routers), got, want)
		}
	}
}

func TestStoppingRouterReplacesLostOne(t *testing.T) {
	runWorld(t, 1, 2, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.beginStop(1)
		time.Sleep(time.Minute)
		w.setDown(0, true)
		time.Sleep(10 * time.Second)
		if got := w.holders(); len(got) != 1 || got["r01"] == 0 {
			w.t.Errorf("leases = %v, want only those of the stopping router r01", got)
		}
	})
}

// TestQuickRestartAfterARebootDoesNotShow restarts routers while some leases are not on their homes.
func TestQuickRestartAfterARebootDoesNotShow(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.setDown(1, true)
		time.Sleep(10 * time.Second)
		w.setDown(1, false)
		time.Sleep(30 * time.Second)
		want := w.last()
		for i := range w.routers {
			w.beginStop(i)
			w.setExited(i, true)
			time.Sleep(2 * time.Second)
			w.setExited(i, false)
			time.Sleep(12 * time.Second)
		}
		if got := w.last(); got.Signed != want.Signed {
			w.t.Errorf("LeaseSet after the restarts = %v, want %v as before", got, want)
		}
	})
}

// TestStoppingRouterStillServes checks the status, which would otherwise report a router without tunnels.
func TestStoppingRouterStillServes(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.beginStop(1)
		time.Sleep(time.Minute)
		if got := w.fleet.Status().GetFrontends()[1]; !got.GetServing() || got.GetListed() > 0 {
			w.t.Errorf("status of a stopping router = %v, want it to serve without listed leases", got)
		}
	})
}

func TestStopIsNotedOnceTheOwnerWaits(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		isNoted := func() bool {
			synctest.Wait()
			w.fleet.mu.Lock()
			defer w.fleet.mu.Unlock()
			return w.fleet.routers[0].conn.orders.GetStopNoted()
		}

		time.Sleep(time.Minute)
		w.beginStop(0)
		if isNoted() {
			w.t.Error("the stop is confirmed before the owner has reported the wait")
		}

		route := &controlpb.OwnerReport_Route{Name: "r00", Address: "r00:1", State: ctlwire.Up, AwaitedMs: 6000}
		w.owner.Handle(&controlpb.FromOwner{Report: &controlpb.OwnerReport{Routes: []*controlpb.OwnerReport_Route{route}}})
		if !isNoted() {
			w.t.Error("the stop is not confirmed after the owner has reported the wait")
		}
	})
}
