package fleet

import (
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// offered waits for the builds that a change has caused, and returns the number of leases that each router has in
// the next LeaseSet.
func (w *world) offered() map[string]int {
	time.Sleep(10 * time.Second)
	synctest.Wait()

	w.fleet.mu.Lock()
	defer w.fleet.mu.Unlock()
	counts := map[string]int{}
	for _, r := range w.fleet.routers {
		if len(r.offeredLeases) > 0 {
			counts[r.name] = len(r.offeredLeases)
		}
	}
	return counts
}

func (w *world) checkOffered(want string) {
	w.t.Helper()
	if got := fmt.Sprint(w.offered()); got != "map["+want+"]" {
		w.t.Fatalf("leases = %s, want %s", got, want)
	}
}

// drainFast starts a fast drain, or ends it.
func (w *world) drainFast(name string, on bool) error {
	err := w.fleet.Drain(name, on, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.drained[name] = on
		return nil
	})
	if err == nil && on {
		w.fleet.Unlist(name)
	}
	return err
}

func TestLeasesAreShared(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) { w.checkOffered("r00:2 r01:2 r02:1") })
}

func TestDrainedRouterStandsIn(t *testing.T) {
	runWorld(t, 1, 2, func(w *world) {
		w.checkOffered("r00:3 r01:2")
		testkit.Check(w.t, w.drainFast("r00", true))
		w.checkOffered("r01:5")
		w.setDown(1, true)
		w.checkOffered("r00:5")
		w.setDown(1, false)
		w.checkOffered("r01:5")
		testkit.Check(w.t, w.drainFast("r00", false))
		w.checkOffered("r00:3 r01:2")
	})
}

func TestDrainNotCommitted(t *testing.T) {
	runWorld(t, 1, 2, func(w *world) {
		w.checkOffered("r00:3 r01:2")
		err := w.fleet.Drain("r00", true, func() error { return io.ErrShortWrite })
		if status := w.fleet.Status(); err != io.ErrShortWrite || status.Frontends[0].Draining {
			w.t.Errorf("Drain = %v with status %v, want io.ErrShortWrite and no router draining", err, status)
		}
		w.checkOffered("r00:3 r01:2")
	})
}

// TestRoutersInAnyOrder checks that after any sequence of events the leases all belong to routers that are in service.
func TestRoutersInAnyOrder(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runWorld(t, 1, 7, func(w *world) {
		random := rand.New(rand.NewPCG(1, 2))
		down := map[string]bool{}
		for step := range 500 {
			i := random.IntN(len(w.routers))
			name := w.routers[i].name
			if random.IntN(2) == 0 {
				_ = w.drainFast(name, !w.drained[name]) // draining the last router is refused
			} else {
				down[name] = !down[name]
				w.setDown(i, down[name])
			}

			isAnyUp, isAnyInService := false, false
			for _, r := range w.routers {
				isAnyUp = isAnyUp || !down[r.name]
				isAnyInService = isAnyInService || (!down[r.name] && !w.drained[r.name])
			}
			offered, total := w.offered(), 0
			for name, leases := range offered {
				total += leases
				if down[name] || (w.drained[name] && isAnyInService) {
					w.t.Fatalf("step %d: %s is listed but not in service; down: %v, drained: %v", step, name, down, w.drained)
				}
			}
			if isAnyUp && total != 5 {
				w.t.Fatalf("step %d: leases = %v, want 5 in total", step, offered)
			}
		}
	})
}

// TestOwnerReportsBeforeFrontend checks that the owner keeps a route if it reports between a
// frontend's attachment and that frontend's first report, as can happen after an election. The
// owner would disconnect from a router that has no address.
func TestOwnerReportsBeforeFrontend(t *testing.T) {
	runWorld(t, 1, 0, func(w *world) {
		testkit.Must(w.fleet.AttachRouter("a", 0, func(*controlpb.ToRouter) {}))
		route := &controlpb.OwnerReport_Route{Name: "a", Address: "a:1", State: ctlwire.Up}
		w.owner.Handle(&controlpb.FromOwner{Report: &controlpb.OwnerReport{Routes: []*controlpb.OwnerReport_Route{route}}})
		synctest.Wait()

		if routes := w.owner.orders.GetRoutes(); len(routes) != 1 || routes[0].GetAddress() != "a:1" {
			w.t.Errorf("routes sent to the owner = %v, want one with address a:1", routes)
		}
	})
}
