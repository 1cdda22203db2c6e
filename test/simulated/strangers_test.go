package simulated

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
	"github.com/onelease/onelease/internal/testkit/netsim"
)

// TestCrowd checks that 2,000 identities in one /16, alongside 2,000 honest routers, rarely become
// the router's neighbour and cannot block publication, although they are half of all floodfills and
// discard every store.
func TestCrowd(t *testing.T) {
	simulate(t, netsim.Config{Seed: 4, Routers: 2000, Floodfills: 2000, Crowd: 2000}, func(t *testing.T, n *netsim.Network) {
		r := n.NewMachine().Start()
		site := n.NewSite(r)
		var crowdNeighbour, crowdAnyHop, confirmed, served, crowdOutbound ratio
		seen := map[string]bool{}
		recordTunnel := func(m *controlpb.RouterReply_Tunnel, neighbour int) {
			hops := ctlwire.ParseHashes(m.GetHops())
			tunnel := fmt.Sprint(hops, m.GetEndMs())
			if seen[tunnel] {
				return
			}
			seen[tunnel] = true
			inCrowd := 0
			for _, hop := range hops {
				if n.InCrowd(hop) {
					inCrowd++
				}
			}
			if inCrowd > 1 {
				t.Errorf("%d hops of a tunnel are in one /16, want at most 1", inCrowd)
			}
			crowdNeighbour.add(n.InCrowd(hops[neighbour]))
			crowdAnyHop.add(inCrowd > 0)
		}
		time.Sleep(5 * time.Minute)
		for range shortOrSoak(time.Hour, 12*time.Hour) / time.Minute {
			time.Sleep(time.Minute - netsim.VisitDuration)
			served.add(site.Visit().Served())
			confirmed.add(time.Since(time.UnixMilli(site.Balancer.Status().GetNetDb().GetFoundMs())) < 5*time.Minute)
			inbound, outbound := site.Tunnels(0)
			for _, in := range inbound {
				recordTunnel(in, len(in.GetHops())-1)
			}
			for _, out := range outbound {
				recordTunnel(out, 0)
			}
			// At worst, path selection gives such a tunnel all of the router's traffic while it lives.
			crowdOutbound.add(slices.ContainsFunc(outbound, func(out *controlpb.RouterReply_Tunnel) bool { return n.InCrowd(i2p.Hash(out.GetHops()[0])) }))
		}
		t.Logf("neighbour in %v of tunnels, any hop in %v; publication confirmed %v; stock visitors served %v", crowdNeighbour, crowdAnyHop, confirmed, served)
		t.Logf("neighbour for at most %v of outbound traffic", crowdOutbound)
		if crowdOutbound.total > 600 && crowdOutbound.percent() >= 5 { // in a one-hour run, a single tunnel would account for a sixth
			t.Errorf("crowd is the neighbour for %v of outbound traffic, want under 5 %%", crowdOutbound)
		}
		if crowdNeighbour.total < 50 || crowdNeighbour.percent() >= 5 || confirmed.percent() < 90 {
			t.Errorf("crowd is the neighbour in %v of tunnels, publication confirmed %v of the time; want under 5 %% of at least 50 tunnels, and 90 %%", crowdNeighbour, confirmed)
		}
	})
}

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
