package roles

import (
	"context"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/internal/retry"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestDrainWaitsForANewOwner checks that a router can be drained while a new owner is still connecting to the others, as
// after the move of a site's data. The last router is still refused without a wait.
func TestDrainWaitsForANewOwner(t *testing.T) {
	runCluster(t, 3, 2, 1, func(t *testing.T, w *testCluster) {
		drain := func(router string) error {
			return ct.Command(w.Cluster, (*cluster.Conn).Drain, &clusterpb.DrainRequest{Frontend: router})
		}
		w.AddBackend("w2", func(spec *assembly.Spec) { delayDialsToFrontends(spec.Cluster, 1500*time.Millisecond) })
		w.awaitReady("w2")

		w.Kill("w1")
		w.awaitOwner("w2", time.Minute)
		if err := drain("f1"); err != nil {
			t.Fatalf("drain after the takeover = %v, want nil", err)
		}

		time.Sleep(time.Minute)
		start := time.Now()
		w.expectRefusal(drain("f2"), "no other member")
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("the refusal of the last router took %v, want at most 2s", took)
		}
	})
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
