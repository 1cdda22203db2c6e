package roles

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/test/embedded"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// withFrontendsAndAccessFiles runs a test twice with two routers: once with the backends reaching
// them through frontends, and once through access files.
func withFrontendsAndAccessFiles(t *testing.T, test func(t *testing.T, w *testCluster, routers []string)) {
	t.Run("frontends", func(t *testing.T) {
		runCluster(t, 3, 2, 2, func(t *testing.T, w *testCluster) { test(t, w, []string{"f1", "f2"}) })
	})
	t.Run("access files", func(t *testing.T) {
		runCluster(t, 3, 0, 0, func(t *testing.T, w *testCluster) {
			w.routers["r1"], w.routers["r2"] = w.network.NewRouter(), w.network.NewRouter()
			for _, name := range []string{"w1", "w2"} {
				w.AddBackend(name, w.WithAccess(w.routers["r1"], w.routers["r2"]))
				w.awaitReady(name)
			}
			test(t, w, []string{"r1", "r2"})
		})
	})
}

func (w *testCluster) awaitOwner(name string, limit time.Duration) {
	w.t.Helper()
	if took := ct.Await(w.t, name+" to own the Destination", func() bool { return w.Status().GetOwner() == name }); took > limit {
		w.t.Errorf("%s took over after %v, want at most %v", name, took, limit)
	} else {
		w.t.Logf("%s took over after %v", name, took)
	}
}

// ownerCount returns the number of owners that the Destination has had so far.
func (w *testCluster) ownerCount() uint64 { return w.Status().GetEpoch() }

// TestOwners checks that a returning visitor keeps its session when the owner hangs, and when the
// owner is killed.
func TestOwners(t *testing.T) {
	withFrontendsAndAccessFiles(t, func(t *testing.T, w *testCluster, _ []string) {
		v := w.newVisitor()
		w.expectPage(v, "w1", 10*time.Second)
		time.Sleep(time.Second)
		w.LAN.Hang("w1")
		w.expectPage(v, "w2", 20*time.Second)
		w.LAN.Heal()
		ct.Await(t, "w1 to stand by", func() bool { return w.Backends["w1"].Status().Own.Copies > 0 })
		w.expectPage(v, "w2", 10*time.Second)
		w.Kill("w2")
		w.expectPage(v, "w1", 10*time.Second)
	})
}

func TestOwnerWithoutRouters(t *testing.T) {
	withFrontendsAndAccessFiles(t, func(t *testing.T, w *testCluster, routers []string) {
		v := w.newVisitor()
		w.expectPage(v, "w1", 10*time.Second)
		time.Sleep(3 * time.Second) // wait until the visitor's stream has closed
		interruptedVisitor := w.newVisitor()
		w.expectPage(interruptedVisitor, "w1", 10*time.Second)
		for _, r := range routers {
			w.LAN.Block("w1", r)
		}
		w.awaitOwner("w2", 10*time.Second)
		w.expectPage(v, "w2", 10*time.Second)
		w.expectPage(interruptedVisitor, "w2", 30*time.Second) // this visitor has missed replies, and may need a new session: see docs/other-modes/i2cp.md#failover
		time.Sleep(10 * time.Second)
		if w.Backends["w1"].Status().Own.Unfit == nil {
			t.Error("standby without routers has Unfit = nil, want an error")
		}

		// Neither w1's recovery nor an outage of all routers changes the owner.
		w.LAN.Heal()
		w.awaitReady("w1")
		for _, r := range routers {
			w.LAN.Hang(r)
		}
		time.Sleep(8 * time.Second)
		if w.Status().GetUnreachable() == "" || len(w.Status().GetFrontends()) != 2 {
			t.Errorf("status with all routers hung = %v, want unreachable with 2 frontends", w.Status())
		}
		w.LAN.Heal()
		time.Sleep(30 * time.Second)
		if w.expectPage(v, "w2", 10*time.Second); w.ownerCount() != 2 {
			t.Errorf("%d owners so far, want 2", w.ownerCount())
		}
	})
}

// TestLeaderLoss checks that losing the leader changes neither the owner nor the listed routers,
// and that a dead frontend is still reported as down.
func TestLeaderLoss(t *testing.T) {
	runCluster(t, 3, 3, 2, func(t *testing.T, w *testCluster) {
		v := w.newVisitor()
		w.Kill("f3")
		w.awaitPublished("f1:3 f2:2")
		w.awaitReady("w1") // the first LeaseSet may have listed only f3, and a lookup must confirm the next
		w.Kill(w.Leader().Name())
		for range 30 {
			w.expectPage(v, "w1", 5*time.Second)
			if err := w.Backends["w1"].Status().Own.Unreachable; err != nil {
				t.Errorf("the owner is not ready: %v", err)
			}
			if m := w.Status().GetMerged(); m != nil && m.GetRouters() != 2 {
				t.Errorf("new leader lists %d routers, want 2", m.GetRouters())
			}
		}
		if f := w.Router("f3"); f == nil || f.GetUp() || w.ownerCount() != 1 {
			t.Errorf("%d owners so far, dead frontend = %v; want 1 owner and the frontend listed as down", w.ownerCount(), f)
		}
	})
}

// TestOwnerStaysReady checks that the owner is ready at every moment of many elections, which end at
// different times between two heartbeats.
func TestOwnerStaysReady(t *testing.T) {
	runCluster(t, 3, 2, 1, func(t *testing.T, w *testCluster) {
		for election := range 20 {
			leader := w.Leader().Name()
			w.Kill(leader)
			for range 60 {
				time.Sleep(100 * time.Millisecond)
				if err := w.Backends["w1"].Status().Own.Unreachable; err != nil {
					t.Fatalf("election %d: the owner is not ready: %v", election, err)
				}
			}
			w.Revive(leader)
			time.Sleep(5 * time.Second)
		}
	})
}

// TestStoppingBackend checks that a stopping backend is not appointed owner again, even by a new
// leader that has no other candidate.
func TestStoppingBackend(t *testing.T) {
	runCluster(t, 3, 1, 2, func(t *testing.T, w *testCluster) {
		w.Backends["w1"].Leave()
		w.awaitOwner("w2", 2*time.Second)
		w.Kill(w.Leader().Name())
		w.Kill("w2")
		time.Sleep(30 * time.Second)
		if s := w.Status(); s.GetOwner() != "" || s.GetUnreachable() == "" || len(s.GetBackends()) != 2 {
			t.Errorf("status = %v, want no owner, unreachable, and 2 backends", s)
		}
	})
}

// TestBackendFindsNewBalancers checks that a backend that started with a single balancer's address
// is still the owner after that balancer is lost.
func TestBackendFindsNewBalancers(t *testing.T) {
	runCluster(t, 3, 1, 0, func(t *testing.T, w *testCluster) {
		first := w.Leader().Name()
		w.AddBackend("w1", func(spec *assembly.Spec) {
			info := ct.Must(nodedir.Read(spec.Cluster.Dir))
			info.Balancers, spec.Cluster.Balancers = []string{first + ":7660"}, nil
			ct.Check(info.Write(spec.Cluster.Dir))
		})
		w.awaitReady("w1")
		w.Kill(first)
		time.Sleep(15 * time.Minute) // longer than the tunnel lifetime
		if owner := w.Status().GetOwner(); owner != "w1" {
			t.Errorf("owner = %q, want w1", owner)
		}
		w.expectPage(w.newVisitor(), "w1", time.Minute)
	})
}

// TestNextLeaderSignsPromptly checks that stock routers get a LeaseSet from each new leader without
// waiting for the next refresh.
func TestNextLeaderSignsPromptly(t *testing.T) {
	runStockCluster(t, 3, func(t *testing.T, c *stockCluster) {
		network := embedded.Start(embedded.Config{Members: 2})
		t.Cleanup(network.Close)
		for _, r := range network.Routers() {
			c.AddFrontend(r.Name, func(config *frontend.Config) { config.Router.Dial, config.Publisher = r.Dial, r.Publisher })
		}
		c.AddBackend("w1", nil)
		term := func() uint64 {
			return min(c.Frontends["member-1"].Status().Term, c.Frontends["member-2"].Status().Term)
		}
		ct.Await(t, "the first LeaseSets", func() bool { return term() > 0 })

		expectLeaseSets := func(event string, cause func()) {
			before, began := term(), time.Now()
			cause()
			ct.Await(t, "LeaseSets from the next leader", func() bool { return term() > before })
			if took := time.Since(began); took > 10*time.Second {
				t.Errorf("LeaseSets came %v after %s, want at most 10s", took, event)
			}
		}
		expectLeaseSets("a transfer", func() {
			ct.Check(ct.Command(c.Cluster, (*controlplane.Conn).Change, &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER}))
		})
		expectLeaseSets("the leader's death", func() { c.Kill(c.Leader().Name()) })
	})
}

// TestStandbyStaysFitUnderANewLeader moves the leadership at each part of a second. A new leader's first status may
// list no frontend, and a standby that reported that would lose an election to one with older copies.
func TestStandbyStaysFitUnderANewLeader(t *testing.T) {
	runCluster(t, 3, 1, 2, func(t *testing.T, w *testCluster) {
		// unfitWithin returns the first error that the standby reports to a leader in that time, or "".
		unfitWithin := func(d time.Duration) string {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
				for _, b := range w.Status().GetBackends() {
					if reason := b.GetHealth().GetRoutersError(); b.GetName() == "w2" && reason != "" {
						return reason
					}
				}
			}
			return ""
		}

		for offset := time.Duration(0); offset < time.Second; offset += 50 * time.Millisecond {
			time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(5*time.Second + offset)))
			next := balancers[(slices.Index(balancers, w.Leader().Name())+1)%len(balancers)]
			w.LAN.Hang("f1") // so that the standby reaches the new leader first
			ct.Check(w.change(clusterpb.ChangeRequest_KIND_TRANSFER, next))
			time.AfterFunc(300*time.Millisecond, w.LAN.Heal)
			if reason := unfitWithin(4 * time.Second); reason != "" {
				t.Errorf("after a transfer at %v past a second, the standby is unfit: %s", offset, reason)
			}
		}

		// A real outage must show before the standby could replace the owner for it.
		w.Kill("f1")
		if unfitWithin(3*time.Second) == "" {
			t.Error("the standby is still fit without a frontend")
		}
	})
}
