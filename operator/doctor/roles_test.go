package doctor

import (
	"testing"
	"time"

	"github.com/onelease/onelease/monitor/rolestatus"
)

// TestOwnRoutersHaveNoRoles checks that doctor gives no advice about the roles of Onelease routers,
// which all serve and publish.
func TestOwnRoutersHaveNoRoles(t *testing.T) {
	oneleaseRouter := func(name string) rolestatus.ClusterFrontend {
		return rolestatus.ClusterFrontend{Name: name, Member: true, Publisher: true, Attached: true, RouterUp: true, OwnRouter: true}
	}
	for _, r := range evaluateCluster("site-1", []rolestatus.ClusterFrontend{oneleaseRouter("a"), oneleaseRouter("b")}) {
		if r.State != OK {
			t.Errorf("check %s on %s: %s; want ok", r.Check, r.On, r.Found)
		}
	}
}

// TestOneEdgeIsNoFault checks the recommended setup of a machine.
func TestOneEdgeIsNoFault(t *testing.T) {
	for _, r := range evaluateRoles([]Router{{Name: "edge", Member: true, Publisher: true, Own: true}}, false) {
		if r.State != OK {
			t.Errorf("check %s: %s; want ok", r.Check, r.Found)
		}
	}
}

func TestClusterWithoutRouters(t *testing.T) {
	if results := evaluateRoles(nil, false); len(results) == 0 || results[0].State == OK {
		t.Errorf("results = %+v, want a missing member", results)
	}
}

// TestMemberStartedLater checks that a LeaseSet without the tunnels of a newly started member is
// reported as a single member's LeaseSet only after listingDelay.
func TestMemberStartedLater(t *testing.T) {
	now := time.Now()
	frontends := []rolestatus.ClusterFrontend{
		{Name: "a", Member: true, Tunnels: []rolestatus.ListedTunnel{{Tunnel: 1, Ends: now.Add(tunnelLifetime)}}},
		{Name: "b", Member: true, Tunnels: []rolestatus.ListedTunnel{{Tunnel: 2, Ends: now.Add(tunnelLifetime / 2)}}},
	}
	for after, want := range map[time.Duration]State{0: OK, listingDelay + time.Second: Fail} {
		if r := evaluateLeases("", []Tunnel{{ID: 2}}, frontends, now.Add(after)); r[0].State != want {
			t.Errorf("results after %v = %+v, want %s", after, r, want)
		}
	}
}
