package simulated

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// TestStrangersAreNotUsed checks that routers known only from their own introduction are never used
// as floodfills, hops or gateways. Otherwise they would learn which sites the router serves.
func TestStrangersAreNotUsed(t *testing.T) {
	t.Run("direct", testStrangersOfRouter)
	t.Run("edge", testStrangersOfEdge)
}

func testStrangersOfRouter(t *testing.T) {
	simulate(t, smallNetwork, func(t *testing.T, n *netsim.Network) {
		r, oldSite := startSite(t, n, n.NewMachine())
		received := n.Introduce(r.Hash(), 1000)
		newSite := n.NewSite(r)
		time.Sleep(15 * time.Minute)
		waitServed(t, oldSite, time.Minute)
		waitServed(t, newSite, time.Minute)
		if got := received(); got != 0 {
			t.Errorf("the strangers received %d messages, want 0", got)
		}
	})
}

// testStrangersOfEdge puts the strangers into the edge's netDb. They may carry the first exploratory
// tunnels, and be asked for other floodfills.
func testStrangersOfEdge(t *testing.T) {
	simulate(t, smallNetwork, func(t *testing.T, n *netsim.Network) {
		m := n.NewMachineBehindEdge(false)
		strangers, received := m.Edge.Introduce(10)
		start := time.Now()
		_, site := startSite(t, n, m)
		t.Logf("served after %v", time.Since(start))

		const exploratoryLifetime = 11 * time.Minute
		var receivedAtFirst int
		for minute := time.Duration(0); minute < 40*time.Minute; minute += time.Minute {
			inbound, outbound := site.Tunnels(0)
			for _, tunnel := range slices.Concat(inbound, outbound) {
				if slices.ContainsFunc(tunnel.GetHops(), func(hop []byte) bool { return slices.Contains(strangers, i2p.Hash(hop)) }) {
					t.Fatalf("a stranger is a hop of the site after %v, want never", minute)
				}
			}
			if minute <= exploratoryLifetime {
				receivedAtFirst = received()
			}
			time.Sleep(time.Minute)
		}
		waitServed(t, site, time.Minute)
		if got := received() - receivedAtFirst; got != 0 {
			t.Errorf("the strangers received %d messages after the first exploratory tunnels, want 0", got)
		}
	})
}
