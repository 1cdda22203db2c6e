package roles

import (
	"context"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestDrainWaitsForANewOwner checks that a router can be drained while a new owner is still connecting to the others, as
// after the move of a site's data. The last router is still refused without a wait.
func TestDrainWaitsForANewOwner(t *testing.T) {
	runCluster(t, 3, 2, 1, func(t *testing.T, w *testCluster) {
		drain := func(router string) error {
			return ct.Command(w.Cluster, (*controlplane.Conn).Drain, &clusterpb.DrainRequest{Frontend: router})
		}
		w.AddBackend("w2", func(spec *assembly.Spec) { delayDialsToFrontends(spec.Cluster, 1500*time.Millisecond) })
		w.awaitReady("w2")
		time.Sleep(time.Minute) // the leader is no longer new

		w.Kill("w1")
		w.awaitOwner("w2", time.Minute)
		if err := drain("f1"); err != nil {
			t.Fatalf("drain after the takeover = %v, want nil", err)
		}

		start := time.Now()
		w.expectRefusal(drain("f2"), "no other member")
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("the refusal of the last router took %v, want at most 2s", took)
		}
	})
}

// TestDrainWaitsAfterAnElection checks that the drain of a machine includes its router, although that has not yet
// reached the new leader. A name that the cluster does not know is still refused without a wait.
func TestDrainWaitsAfterAnElection(t *testing.T) {
	runCluster(t, 3, 1, 3, func(t *testing.T, w *testCluster) {
		w.addFrontend("w2.router")
		time.Sleep(time.Minute)

		w.LAN.Hang("w2.router")
		w.Kill("w1") // the owner would report the router
		w.replaceLeader()
		time.Sleep(3 * time.Second) // the other nodes reach it

		start := time.Now()
		w.expectRefusal(ct.Command(w.Cluster, (*controlplane.Conn).Drain, &clusterpb.DrainRequest{Frontend: "typo"}), "unknown frontend")
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("the refusal of an unknown router took %v, want at most 2s", took)
		}

		time.AfterFunc(2*time.Second, w.LAN.Heal)
		testkit.Check(t, w.drainMachine("w2", true))
		time.Sleep(time.Minute)
		if !w.Router("w2.router").GetDraining() {
			t.Error("the machine is drained, but its router is not")
		}
	})
}

// TestDrainOfAnAbsentRouter checks that a lost machine is drained with its router, and without a wait, although neither
// the new leader nor the new owner has met that router.
func TestDrainOfAnAbsentRouter(t *testing.T) {
	runCluster(t, 3, 1, 2, func(t *testing.T, w *testCluster) {
		w.addFrontend("w2.router")
		time.Sleep(time.Minute)

		for _, name := range []string{"w2.router", "w2", "w1"} {
			w.Kill(name)
		}
		w.replaceLeader()
		w.Revive("w1")
		time.Sleep(3 * time.Second) // the other nodes reach it

		start := time.Now()
		testkit.Check(t, w.drainMachine("w2", true))
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("the drain took %v, want at most 2s", took)
		}

		w.Revive("w2")
		w.Revive("w2.router")
		time.Sleep(time.Minute)
		if !w.Router("w2.router").GetDraining() {
			t.Error("the machine is drained, but its router is not")
		}
	})
}

// TestAbsentRouterIsNotDrainedLast checks that a drain leaves one router undrained, also if that one is down.
func TestAbsentRouterIsNotDrainedLast(t *testing.T) {
	runCluster(t, 3, 2, 1, func(t *testing.T, w *testCluster) {
		drain := func(router string) error {
			return ct.Command(w.Cluster, (*controlplane.Conn).Drain, &clusterpb.DrainRequest{Frontend: router})
		}
		time.Sleep(time.Minute)
		testkit.Check(t, drain("f1"))

		w.Kill("f2")
		w.Kill("w1")
		w.replaceLeader()
		w.Revive("w1")
		time.Sleep(time.Minute)
		w.expectRefusal(drain("f2"), "no other member")
	})
}

// TestUndrainOfAnAbsentRouter checks that a machine that is returned to service during its reboot comes back with its router.
func TestUndrainOfAnAbsentRouter(t *testing.T) {
	runCluster(t, 3, 1, 2, func(t *testing.T, w *testCluster) {
		w.addFrontend("w2.router")
		time.Sleep(time.Minute)
		testkit.Check(t, w.drainMachine("w2", true))

		for _, name := range []string{"w2.router", "w2", "w1"} {
			w.Kill(name)
		}
		w.replaceLeader()
		w.Revive("w1")
		time.Sleep(time.Minute)
		testkit.Check(t, w.drainMachine("w2", false))

		w.Revive("w2")
		w.Revive("w2.router")
		time.Sleep(time.Minute)
		if router := w.Router("w2.router"); router.GetDraining() || !router.GetServing() {
			t.Errorf("the router's status is %v, want it in service", router)
		}
	})
}

// replaceLeader kills the leader, and returns as soon as another balancer leads.
func (w *testCluster) replaceLeader() {
	old := w.Leader()
	w.Kill(old.Name())
	for w.Leader() == nil || w.Leader() == old {
		time.Sleep(10 * time.Millisecond)
	}
}

func delayDialsToFrontends(c *assembly.Cluster, delay time.Duration) {
	dial := c.Dial
	c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		if !slices.Contains(c.Balancers, address) {
			retry.Sleep(ctx, delay)
		}
		return dial(ctx, address)
	}
}
