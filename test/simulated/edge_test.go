package simulated

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// TestAvailabilityBehindEdge is like TestAvailability, but for a router behind an edge. The edge
// never fails, so the router must never close its connection to the edge.
func TestAvailabilityBehindEdge(t *testing.T) {
	for _, kind := range []string{"reachable", "firewalled"} {
		t.Run(kind, func(t *testing.T) {
			simulate(t, netsim.Config{Seed: 1}, func(t *testing.T, n *netsim.Network) {
				r, site := startSite(t, n, n.NewMachineBehindEdge(kind == "firewalled"))
				var s availabilityProbe
				period := shortOrSoak(90*time.Minute, 6*time.Hour)
				for i := range shortOrSoak(1, 7*day/period) {
					s.run(t, n, site, period)
					status := r.Status()
					t.Logf("after %v: %v; builds %v; %d routers, %d floodfills, %d connections to the edge", (i+1)*period, &s,
						buildSuccessRate(router.BuildStats{}, status.Builds), status.Known, status.Floodfills, status.Transport.Connected)
					if status.Connected != 1 || status.Reseeds != 0 || len(status.Problems) > 0 {
						t.Errorf("%d peers, %d reseeds, problems %v; want only the edge, no reseed and no problems", status.Connected, status.Reseeds, status.Problems)
					}
				}
				s.checkTargets(t)
			})
		})
	}
}

// TestPublicationEndsWithItsFrontend replaces a frontend while its router waits to look up a LeaseSet. A
// goroutine that outlives the site fails the test.
func TestPublicationEndsWithItsFrontend(t *testing.T) {
	var stores atomic.Int64
	config := reliableNetwork
	config.Stored = func(netsim.Store) { stores.Add(1) }
	simulate(t, config, func(t *testing.T, n *netsim.Network) {
		r := n.NewMachineBehindEdge(false).Start()
		site := n.NewSite(r)
		for start := time.Now(); stores.Load() == 0; time.Sleep(time.Second) {
			if time.Since(start) > time.Minute {
				t.Fatal("no LeaseSet was stored in a minute")
			}
		}
		site.Detach(0)
		site.Attach(0, r)
	})
}
