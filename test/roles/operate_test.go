package roles

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/rolestatus"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestRoutersAtRunTime checks that a visitor keeps getting pages from one backend while routers are
// added, drained and removed.
func TestRoutersAtRunTime(t *testing.T) {
	runCluster(t, 3, 0, 0, func(t *testing.T, w *testCluster) {
		w.addFrontend("f1")
		w.AddBackend("w1", nil)
		w.awaitReady("w1")
		v := w.newVisitor()
		step := func(await func(string), published string) {
			t.Helper()
			w.expectPage(v, "w1", 10*time.Second)
			await(published)
		}
		drain := func(name string, off bool) error {
			return ct.Command(w.Cluster, (*controlplane.Conn).Drain, &clusterpb.DrainRequest{Frontend: name, Off: off, Fast: true})
		}
		step(w.awaitPublished, "f1:5")
		if drain("f1", false) == nil {
			t.Error("draining the only router succeeded, want an error")
		}
		w.addFrontend("f2")
		step(w.awaitRenewed, "f1:3 f2:2")
		if got := w.routers["f1"].Siblings(); !slices.Equal(got, []i2p.Hash{w.routers["f2"].Hash()}) {
			t.Errorf("siblings of f1 = %v, want only f2's router", got)
		}

		ct.Check(drain("f1", false))
		step(w.awaitPublished, "f2:5")
		w.Kill(w.Leader().Name())
		time.Sleep(20 * time.Second)
		step(w.awaitPublished, "f2:5")
		ct.Check(drain("f1", true))
		step(w.awaitRenewed, "f1:3 f2:2")

		ct.Check(w.change(clusterpb.ChangeRequest_KIND_REMOVE_FRONTEND, "f2"))
		step(w.awaitPublished, "f1:5")
		if s := w.Frontends["f2"].Status(); w.Router("f2") != nil || s.Backends != 0 || s.Balancer != "" {
			t.Errorf("a removed frontend is still connected: %+v", s)
		}
	})
}

// TestRemovedBackend checks that the frontends disconnect a removed owner even if no backend
// replaces it, and that the same name can join again, which is how credentials are replaced.
func TestRemovedBackend(t *testing.T) {
	runCluster(t, 1, 1, 2, func(t *testing.T, w *testCluster) {
		v := w.newVisitor()
		w.expectPage(v, "w1", 10*time.Second)
		ct.Check(w.change(clusterpb.ChangeRequest_KIND_REMOVE_BACKEND, "w1"))
		time.Sleep(time.Second)
		w.expectPage(v, "w2", 10*time.Second)
		w.Kill("w1")
		ct.Check(os.RemoveAll(w.Dir(pki.Backend, "w1")))
		w.AddBackend("w1", nil)
		w.awaitReady("w1")
		ct.Check(w.change(clusterpb.ChangeRequest_KIND_REMOVE_BACKEND, "w2"))
		time.Sleep(time.Second)
		w.expectPage(v, "w1", 10*time.Second)

		ct.Check(w.change(clusterpb.ChangeRequest_KIND_REMOVE_BACKEND, "w1"))
		time.Sleep(time.Second)
		if page, err := ct.Get(v.Host(), w.Keys.Destination, 20*time.Second); err == nil || w.Status().GetUnreachable() == "" {
			t.Errorf("with all backends removed: got page %q and unreachable reason %q, want a failed request and a reason", page, w.Status().GetUnreachable())
		}
	})
}

// TestBalancerSelectsHops runs the example of proposal 140: four routers with three leases each,
// built by the balancer through a restricted set of gateways. It also checks that the routers renew
// their tunnels themselves when there is no leader.
func TestBalancerSelectsHops(t *testing.T) {
	runCluster(t, 1, 0, 0, func(t *testing.T, w *testCluster) {
		w.setPolicy(&clusterpb.Policy{Leases: 12, SelectHops: true, Gateways: 4, Hops: 2})
		for i := range 4 {
			w.addFrontend(fmt.Sprint("f", i+1))
		}
		w.AddBackend("w1", nil)
		time.Sleep(7 * time.Minute) // until the routers have renewed their outbound tunnels
		w.awaitRenewed("f1:3 f2:3 f3:3 f4:3")
		w.expectPage(w.newVisitor(), "w1", 10*time.Second)
		gateways := map[i2p.Hash]bool{}
		for _, lease := range w.network.Lookup(w.Keys.Destination.Hash()).Leases {
			gateways[lease.Gateway] = true
		}
		if len(gateways) > 4 {
			t.Errorf("%d gateways, want at most 4", len(gateways))
		}
		for _, f := range w.Status().GetFrontends() {
			if f.GetBuilt() < 8 || f.GetFastPeers() == 0 || f.GetInboundTunnels() < 3 || f.GetOutboundTunnels() == 0 {
				t.Errorf("frontend status at the leader = %v, want at least 8 builds, 3 inbound tunnels, an outbound tunnel and a fast peer", f)
			}
		}

		w.Kill("b1")
		time.Sleep(11 * time.Minute)
		for name, f := range w.Frontends {
			if pool := f.Status().Pool; len(pool) == 0 || time.Until(pool[0].End) <= 0 {
				t.Errorf("without a leader, leases of %s = %v, want unexpired leases", name, pool)
			}
		}
		if w.Backends["w1"].Status().Own.Unreachable == nil {
			t.Error("the backend is ready although its LeaseSet has expired")
		}
		w.Revive("b1")
		w.awaitReady("w1")
		w.expectPage(w.newVisitor(), "w1", 10*time.Second)
	})
}

// TestSpareRouters checks that the listed routers do not change when there are more routers than
// leases, and that a spare replaces one that dies.
func TestSpareRouters(t *testing.T) {
	runCluster(t, 1, 2, 1, func(t *testing.T, w *testCluster) {
		w.setPolicy(&clusterpb.Policy{Leases: 2})
		w.awaitPublished("f1:1 f2:1")
		w.addFrontend("f0")
		time.Sleep(time.Minute)
		w.awaitPublished("f1:1 f2:1")
		for _, c := range rolestatus.LeaderChecks(w.Status(), time.Now()) {
			if !c.OK {
				t.Errorf("check failed with a spare router: %v", c)
			}
		}
		w.routers["f1"].Kill()
		time.Sleep(5 * time.Second)
		if got := w.publishedLeases(); got != "f0:1 f2:1" {
			t.Errorf("the netDB lists %q, want %q", got, "f0:1 f2:1")
		}
	})
}
