package fleet

import (
	"maps"
	"testing"
	"time"
)

func (w *world) setSuspected(suspected bool, routers ...int) {
	w.do(func() {
		for _, i := range routers {
			w.routers[i].suspected = suspected
		}
		w.reportRoutesLocked()
	})
}

// TestSuspicionWithoutReplacement checks that routers keep their leases, however long they are
// suspected, unless another router works for the whole of stallTimeout.
func TestSuspicionWithoutReplacement(t *testing.T) {
	for _, routers := range [][]int{{0}, {0, 1, 2}} {
		runWorld(t, 1, len(routers), func(w *world) {
			time.Sleep(3 * time.Minute)
			want := w.last()
			w.setSuspected(true, routers...)
			time.Sleep(2 * time.Minute)
			for _, i := range routers { // they are heard again one after the other
				w.setSuspected(false, i)
				time.Sleep(stallTimeout / 4)
			}
			time.Sleep(time.Minute)
			if got := w.last(); got.Signed != want.Signed {
				w.t.Errorf("LeaseSet with %d routers = %v, want %v as before", len(routers), got, want)
			}
		})
	}
}

// TestBriefSuspicionIsNoAlarm checks the status. A healthy site has such suspicions whenever tests meet dead tunnels.
func TestBriefSuspicionIsNoAlarm(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		time.Sleep(3 * time.Minute)
		for _, step := range []struct {
			suspected bool
			lasts     time.Duration
			want      bool
		}{
			{true, 1500 * time.Millisecond, false},
			{false, time.Second, false},
			{true, 1500 * time.Millisecond, false},
			{true, time.Second, true},
			{false, time.Millisecond, false},
		} {
			w.setSuspected(step.suspected, 1)
			time.Sleep(step.lasts)
			if got := w.fleet.Status().GetFrontends()[1].GetSuspected(); got != step.want {
				w.t.Errorf("%+v: Suspected = %v", step, got)
			}
		}
	})
}

func TestStalledRouterIsReplaced(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		time.Sleep(3 * time.Minute)
		before := w.holders()
		w.setSuspected(true, 1)
		time.Sleep(stallTimeout - time.Second)
		if got := w.holders(); !maps.Equal(got, before) {
			w.t.Errorf("leases during a short suspicion = %v, want %v", got, before)
		}
		time.Sleep(2 * time.Second)
		if got := w.holders(); got["r01"] != 0 || got["r00"] == 0 || got["r02"] == 0 {
			w.t.Errorf("leases of a stalled router's site = %v, want only those of r00 and r02", got)
		}
		if w.fleet.Status().GetFrontends()[1].GetServing() {
			w.t.Error("status shows the stalled router as serving, want it not to")
		}
		w.setSuspected(false, 1)
		time.Sleep(renewalTime)
		w.checkLanesAreHome()
	})
}

func TestDrainedRouterReplacesStalledOne(t *testing.T) {
	runWorld(t, 1, 2, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.drain("r01", true)
		time.Sleep(12 * time.Minute)
		w.setSuspected(true, 0)
		time.Sleep(stallTimeout + 10*time.Second)
		if got := w.holders(); len(got) != 1 || got["r01"] == 0 {
			w.t.Errorf("leases = %v, want only those of the drained router r01", got)
		}
	})
}

// TestBriefSuspicionIsNoOutage checks the reachability of a Destination whose only router is suspected.
func TestBriefSuspicionIsNoOutage(t *testing.T) {
	runWorld(t, 1, 1, func(w *world) {
		time.Sleep(3 * time.Minute)
		w.setSuspected(true, 0)
		time.Sleep(1500 * time.Millisecond)
		if got := w.fleet.Status().GetUnreachable(); got != "" {
			w.t.Errorf("Unreachable after 1.5 s = %q, want none", got)
		}

		time.Sleep(time.Second)
		want := "no router responds: " + w.routers[0].name + " is connected but unresponsive"
		if got := w.fleet.Status().GetUnreachable(); got != want {
			w.t.Errorf("Unreachable after 2.5 s = %q, want %q", got, want)
		}
	})
}
