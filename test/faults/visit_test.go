package faults

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// TestVisitFindsDeadLeases kills two of three machines, so that nobody can unlist their leases.
func TestVisitFindsDeadLeases(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(3, site)
		m1 := w.Machines[0]
		time.Sleep(3 * time.Minute) // until then leases move between the routers, and unlisted ones still answer
		w.Await("the netDB to have a lease of m2", 3*time.Minute, func() bool {
			return slices.ContainsFunc(w.Lookup(site).Leases, func(l i2p.Lease) bool { return w.Machines[1].Holds(site, l) })
		})
		w.Machines[1].Kill()
		w.Machines[2].Kill()

		result := m1.Visit()[0]
		if len(result.Answers) < 2 {
			t.Fatalf("visit = %+v, want several leases", result)
		}
		for _, a := range result.Answers {
			if alive := m1.Holds(site, a.Lease); a.Answered != alive || (a.Status == 200) != alive {
				t.Errorf("lease of %s: answered = %v with status %d, want %v", a.Router, a.Answered, a.Status, alive)
			}
		}
	})
}
