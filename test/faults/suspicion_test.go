package faults

import (
	"strings"
	"testing"
	"time"

	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// TestSuspicionOfTheOnlyRouter checks that the status reports a suspicion only if it lasts. A healthy
// site has brief ones whenever a hop of several tunnels leaves the network.
func TestSuspicionOfTheOnlyRouter(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("blog")
		w.StartCluster(1, site)
		m := w.Machines[0]
		awaitNewVisitor(w, site, m.Name)
		time.Sleep(2 * time.Minute)
		healthy := failingChecks(m)

		pauseUntilSuspected(w, m, site)
		expectChecks(t, m, healthy, 1250*time.Millisecond)
		m.Edge.SetPaused(false)
		expectChecks(t, m, healthy, 30*time.Second)

		pauseUntilSuspected(w, m, site)
		time.Sleep(2 * time.Second)
		const want = "[-] blog/reachable: no router responds: m1.edge is connected but unresponsive"
		if got := failingChecks(m); !strings.Contains(got, want) {
			t.Errorf("the failing checks after a suspicion of 2 s are %q, want %q", got, want)
		}
	})
}

// pauseUntilSuspected pauses the machine's edge, and returns just after it has become suspected.
func pauseUntilSuspected(w *mt.World, m *mt.Machine, site *mt.Site) {
	count := func() uint64 { return m.Backend(site).Status().Own.Routers[0].Suspicions }
	before := count()
	m.Edge.SetPaused(true)
	w.Await("a suspicion", time.Minute, func() bool { return count() > before })
}

func failingChecks(m *mt.Machine) (failing string) {
	for line := range strings.Lines(m.Status()) {
		if strings.HasPrefix(line, "[-]") || strings.HasPrefix(line, "[!]") {
			failing += line
		}
	}
	return failing
}

// expectChecks checks that the failing checks of a machine stay as wanted for a time.
func expectChecks(t *testing.T, m *mt.Machine, want string, duration time.Duration) {
	t.Helper()
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if got := failingChecks(m); got != want {
			t.Fatalf("the failing checks are %q, want %q", got, want)
		}
	}
}
