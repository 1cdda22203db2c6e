package simulated

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/testkit/netsim"
)

var crowdedNetwork = netsim.Config{Seed: 4, Routers: 2000, Floodfills: 2000, Crowd: 2000}

// A siege is a site whose key has hostile floodfills as its closest neighbours.
type siege struct {
	hostile   int
	routers   int
	scattered bool // the hostile floodfills are in different networks
	// minFound is the percentage of visitors' lookups that must succeed. If it is 0, a visitor that knows the
	// hostile floodfills has no query left for an honest one, and the status must say so.
	minFound float64
}

// Half of the visitors know any one floodfill, so one honest holder among the seven closest serves half of them,
// and two serve three quarters. The seed fixes how many each key has.
var sieges = []siege{
	{0, 1, false, 70}, {1, 1, false, 70}, {2, 1, false, 70}, {3, 1, false, 80}, {4, 1, false, 80},
	{5, 1, false, 70}, {6, 1, false, 45}, {7, 1, false, 0}, {8, 1, false, 0},
	{4, 3, false, 80}, {8, 3, false, 0},
	{4, 1, true, 45},
}

// TestCrowd checks a site in a network where half of the floodfills are hostile, and discard every store.
func TestCrowd(t *testing.T) {
	t.Run("tunnels", testCrowdInTunnels)
	t.Run("midnight", testSiegeFromMidnight)
	for _, s := range sieges {
		name := fmt.Sprintf("hostile=%d,routers=%d", s.hostile, s.routers)
		if s.scattered {
			name += ",scattered"
		}
		t.Run(name, s.run)
	}
}

var besiegedNetwork = netsim.Config{Seed: 4, Routers: 400, Floodfills: 400, Crowd: 400, BuildSuccess: 1}

func (s siege) run(t *testing.T) {
	config := besiegedNetwork
	config.Scattered = s.scattered
	simulate(t, config, func(t *testing.T, n *netsim.Network) {
		keys := n.NewKeys()
		for n.HostileNeighbours(keys.Destination.Hash(), time.Now()) != s.hostile {
			keys = n.NewKeys()
		}
		var routers []*router.Router
		for range s.routers {
			routers = append(routers, n.NewMachine().Start())
		}
		site := n.NewSiteWithKeys(keys, routers...)
		time.Sleep(choose(s.scattered, 6*time.Minute, 2*time.Minute)) // a scattered crowd takes several surveys

		found, confirmed := watchLookups(t, site, shortOrSoak(10*time.Minute, 45*time.Minute))
		switch {
		case s.minFound == 0 && confirmed.successes > 0:
			t.Errorf("the status confirmed the LeaseSet in %v, want never", confirmed)
		case s.minFound > 0 && (found.percent() < s.minFound || confirmed.percent() < 90):
			t.Errorf("want %v %% of lookups to succeed, and the status to say so in 90 %%; a lookup finds %s", s.minFound, site.Explain())
		}
	})
}

// watchLookups compares visitors' lookups with the status for a while. It fails the test if the status
// confirms the LeaseSet while no visitor finds it.
func watchLookups(t *testing.T, site *netsim.Site, d time.Duration) (found, confirmed ratio) {
	const interval, visitors = 15 * time.Second, 50
	for range d / interval {
		time.Sleep(interval)
		before := found.successes
		for range visitors {
			found.add(site.Lookup(0) != nil)
		}
		status := site.Balancer.Status()
		confirms := status.GetUnreachable() == "" || status.GetNetDb().GetFound()
		confirmed.add(confirms)
		if confirms && found.successes == before {
			t.Errorf("at %s no lookup succeeds, but the status is %q with %v", time.Now().Format(time.TimeOnly), status.GetUnreachable(), status.GetNetDb())
		}
	}
	t.Logf("visitors' lookups succeeded in %v; the status said so in %v", found, confirmed)
	return found, confirmed
}

// testSiegeFromMidnight checks that the status withdraws its confirmation when the key moves among hostile
// floodfills.
func testSiegeFromMidnight(t *testing.T) {
	const noticeLimit = 3 * time.Minute // the interval between the site's lookups, and the status's grace
	simulate(t, besiegedNetwork, func(t *testing.T, n *netsim.Network) {
		midnight := time.Now().Truncate(day).Add(day)
		time.Sleep(time.Until(midnight.Add(-4 * time.Minute)))
		keys := n.NewKeys()
		for n.HostileNeighbours(keys.Destination.Hash(), time.Now()) != 0 || n.HostileNeighbours(keys.Destination.Hash(), midnight) < 8 {
			keys = n.NewKeys()
		}
		site := n.NewSiteWithKeys(keys, n.NewMachine().Start())
		time.Sleep(time.Until(midnight))
		if text := site.Balancer.Status().GetUnreachable(); text != "" {
			t.Fatalf("status before midnight = %q, want the site reachable", text)
		}

		time.Sleep(noticeLimit)
		if _, confirmed := watchLookups(t, site, 3*time.Minute); confirmed.successes > 0 {
			t.Errorf("after midnight the status confirmed the LeaseSet in %v, want never", confirmed)
		}
	})
}

// testCrowdInTunnels checks that a crowd in one /16 rarely becomes the router's neighbour.
func testCrowdInTunnels(t *testing.T) {
	simulate(t, crowdedNetwork, func(t *testing.T, n *netsim.Network) {
		r := n.NewMachine().Start()
		site := n.NewSite(r)
		var crowdNeighbour, crowdAnyHop, crowdOutbound ratio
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
			time.Sleep(time.Minute)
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
		t.Logf("neighbour in %v of tunnels, any hop in %v", crowdNeighbour, crowdAnyHop)
		t.Logf("neighbour for at most %v of outbound traffic", crowdOutbound)
		if crowdOutbound.total > 600 && crowdOutbound.percent() >= 5 { // in a one-hour run, a single tunnel would account for a sixth
			t.Errorf("crowd is the neighbour for %v of outbound traffic, want under 5 %%", crowdOutbound)
		}
		if crowdNeighbour.total < 50 || crowdNeighbour.percent() >= 5 {
			t.Errorf("crowd is the neighbour in %v of tunnels, want under 5 %% of at least 50 tunnels", crowdNeighbour)
		}
	})
}
