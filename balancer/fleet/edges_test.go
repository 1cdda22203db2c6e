package fleet

import (
	"testing"

	"github.com/onelease/onelease/cluster/ctlwire"
)

// TestDirectRouterBesideEdge checks that the leader refuses a directly connected router if another
// router is behind an edge. The simulated frontends do not apply that rule themselves.
func TestDirectRouterBesideEdge(t *testing.T) {
	runWorld(t, 1, 2, func(w *world) {
		behindEdge, direct := w.routers[0], w.routers[1]
		report := func(r *fakeRouter, change func()) {
			w.do(func() {
				change()
				w.reportLocked(r)
			})
		}

		w.checkOffered("r00:3 r01:2")
		report(behindEdge, func() { behindEdge.edge = true })
		w.checkOffered("r00:5")
		if s := w.fleet.Status().Frontends[1]; s.Up || s.Error != ctlwire.ErrDirect.Error() {
			w.t.Errorf("status of the direct router = %v, want it down with the reason", s)
		}

		// The direct router is not used even while the edge is down.
		w.setDown(0, true)
		report(direct, func() {})
		w.checkOffered("")
		if w.fleet.check() == nil {
			w.t.Error("the Destination is reported as reachable through a refused router")
		}

		report(direct, func() { direct.allowDirect = true })
		w.checkOffered("r01:5")
		report(direct, func() { direct.allowDirect = false })
		w.checkOffered("")

		w.cutOff(0)
		w.fleet.Remove("r00")
		report(direct, func() {})
		w.checkOffered("r01:5")
	})
}
