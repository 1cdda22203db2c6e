package router_test

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// awaitTrouble sends data until the router reports that its edge is suspected or lost.
func (w *edgeWorld) awaitTrouble(timeout time.Duration) {
	w.Helper()
	testkit.Within(w, timeout, "the router detects the edge's failure", func() bool {
		for _, lease := range w.pool.Leases() {
			_ = w.pool.Send(lease, 0, []byte("data")) // fails once the tunnels are closed
		}
		state, _ := w.router.Availability()
		return state != router.Availability{}
	})
}

// checkLeasesKept checks that the pool still has the given leases after several rounds of tests.
func (w *edgeWorld) checkLeasesKept(leases []i2p.Lease) {
	w.Helper()
	time.Sleep(40 * time.Second)
	if got := w.pool.Leases(); !slices.Equal(got, leases) {
		w.Errorf("leases = %v, want %v as before", got, leases)
	}
}

// identity returns the hash under which the edge knows the router.
func (w *edgeWorld) identity() i2p.Hash { return w.router.EdgeIdentity() }

func TestEdgeFailures(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, test := range map[string]struct {
		fail, recover func(*edgetest.Edge)
		// detectTimeout is the time within which the router must detect the failure while it is
		// sending.
		detectTimeout time.Duration
		problem       router.ProblemKind
		text          string
		keepsTunnels  bool
	}{
		"killed": {
			(*edgetest.Edge).Kill, (*edgetest.Edge).Start, 100 * time.Millisecond,
			router.ProblemEdge, "nothing listens", false,
		},
		"hung": {
			func(e *edgetest.Edge) { e.Hung.Store(true) }, func(e *edgetest.Edge) { e.Hung.Store(false) }, 2 * time.Second,
			router.ProblemEdge, "does not respond", true,
		},
		"cut off": {
			func(e *edgetest.Edge) { e.CutOff.Store(true) }, func(e *edgetest.Edge) { e.CutOff.Store(false) }, 3 * time.Second,
			router.ProblemOffline, "the edge responds", true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			runBehindEdge(t, func(w *edgeWorld) {
				time.Sleep(time.Minute)
				fastPeers, leases, identity := len(w.router.FastTier()), w.pool.Leases(), w.identity()
				test.fail(w.edge)
				w.awaitTrouble(test.detectTimeout)
				if !test.keepsTunnels {
					testkit.Within(w, time.Second, "the leases are withdrawn", func() bool { return len(w.pool.Leases()) == 0 })
				}
				time.Sleep(45 * time.Second)
				if problems := w.router.Status().Problems; len(problems) != 1 || !w.hasProblem(test.problem, test.text) {
					w.Errorf("problems = %v, want only %s with %q", problems, test.problem, test.text)
				}
				for range 20 { // the router builds startup tunnels
					if s := w.router.Status(); s.Inbound > 0 && s.Outbound > 0 {
						w.Fatalf("status reports %d inbound and %d outbound tunnels, want a direction without any", s.Inbound, s.Outbound)
					}
					time.Sleep(time.Second)
				}
				if got := len(w.router.FastTier()); got < fastPeers-1 { // the edge itself may have been replaced
					w.Errorf("fast tier shrank from %d to %d, want no peer blamed", fastPeers, got)
				}
				test.recover(w.edge)
				w.awaitService()
				if kept := w.identity() == identity; kept != test.keepsTunnels {
					w.Errorf("identity kept = %v, want %v", kept, test.keepsTunnels)
				}
				if test.keepsTunnels {
					w.checkLeasesKept(leases)
				}
			})
		})
	}
}

// TestClosedConnectionKeepsTunnels checks that the router returns to the same i2pd process with the
// identity that its leases lead to.
func TestClosedConnectionKeepsTunnels(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runBehindEdge(t, func(w *edgeWorld) {
		time.Sleep(time.Minute)
		leases, identity := w.pool.Leases(), w.identity()
		w.mu.Lock()
		w.conn.Close()
		w.mu.Unlock()
		w.checkLeasesKept(leases)
		if s := w.router.Status(); s.Transport.Connected != 2 || w.identity() != identity || s.Problems != nil {
			w.Errorf("%d sessions, identity kept = %v, problems %v; want a second session with the same identity",
				s.Transport.Connected, w.identity() == identity, s.Problems)
		}
	})
}

// TestUnnoticedRestartGetsNewIdentity restarts the edge so quickly that no dial is refused, as it
// appears to a router that was paused.
func TestUnnoticedRestartGetsNewIdentity(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runBehindEdge(t, func(w *edgeWorld) {
		time.Sleep(time.Minute)
		identity := w.identity()
		release := w.holdDials() // this edge listens before it has saved its RouterInfo
		w.edge.Kill()
		w.edge.Start()
		release()
		time.Sleep(time.Second)
		w.awaitService()
		if w.identity() == identity {
			w.Error("the restarted edge got the old identity, want a new one")
		}
	})
}
