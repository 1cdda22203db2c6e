package roles

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestBlockHoldsInTheCluster checks that a block waits for the last balancer's upgrade, and then
// survives the loss of the leader and the owner, and a backend's restart without a leader.
func TestBlockHoldsInTheCluster(t *testing.T) {
	runCluster(t, 3, 1, 2, func(t *testing.T, w *testCluster) {
		abuser, other := w.newVisitor(), w.newVisitor()
		hash := abuser.Host().Destination().Hash()
		survey := func(change *visitorpb.Change, backends ...string) (*visitorpb.SurveyReply, error) {
			conn := ct.Must(w.Operate(t.Context()))
			defer conn.Close()
			return conn.Visitors().Survey(t.Context(), &visitorpb.SurveyRequest{Backends: backends, Limit: 10, Change: change})
		}
		block := &visitorpb.Change{Visitor: hash[:], Seconds: 300}
		w.expectPage(abuser, "w1", time.Minute)

		ct.Await(t, "the visitor to be listed", func() bool {
			reply, _ := survey(nil, "w1", "w2")
			return len(reply.GetReports()["w1"].GetUsage()) == 1
		})
		w.Kill("w2")
		ct.Await(t, "the block to be confirmed", func() bool {
			reply, _ := survey(block, "w1")
			return len(reply.GetReports()) == 1
		})
		blockedAt := time.Now()
		refused := func(when string) {
			t.Helper()
			if _, err := ct.Get(abuser.Host(), w.Keys.Destination, time.Minute); err == nil || !strings.Contains(err.Error(), "refused") {
				t.Errorf("%s: the blocked visitor got %v, want a refusal", when, err)
			}
		}
		refused("immediately")

		leader := w.Leader().Name()
		w.Kill(leader)
		w.Revive("w2")
		w.awaitReady("w2")
		w.Kill("w1")
		ct.Await(t, "w2 to serve", func() bool {
			page, _ := ct.Get(other.Host(), w.Keys.Destination, 10*time.Second)
			return page == "w2"
		})
		refused("at a backend that was down")
		w.Revive(leader)

		w.LAN.Cut("w1")
		w.Revive("w1")
		if _, ok := w.Backends["w1"].Blocked()[hash]; !ok {
			t.Error("a backend that starts without the leader has forgotten the block")
		}
		w.LAN.Heal()
		if err := w.Backends["w2"].Unblock(hash); err == nil {
			t.Error("a backend lifted the cluster's block by itself")
		}
		for role, name := range map[pki.Role]string{pki.Backend: "w2", pki.Frontend: "f1"} {
			d := dialer.Dialer{Dial: w.Dial, TLS: pki.ClientTLS(ct.Must(w.Join(t.Context(), role, name)), pki.Balancer, "")}
			conn := ct.Must(d.Connect(w.Leader().Address()))
			_, err := visitorpb.NewVisitorsClient(conn).Survey(t.Context(), &visitorpb.SurveyRequest{})
			conn.Close()
			if status.Code(err) != codes.PermissionDenied {
				t.Errorf("Survey by a %s = %v, want PermissionDenied", role, err)
			}
		}
		time.Sleep(time.Until(blockedAt.Add(5 * time.Minute)))
		w.expectPage(abuser, "w2", time.Minute)
	})
}

// TestReturningBackendWaitsForBlocks checks that a backend that has missed a block takes no visitor before it has
// that block, and that it serves with its stored blocks if the leader's do not arrive.
func TestReturningBackendWaitsForBlocks(t *testing.T) {
	for name, tt := range map[string]struct {
		isAlone    bool
		delay      time.Duration // of the connection that brings the blocks
		wantsBlock bool
	}{
		"beside the owner":   {false, 2400 * time.Millisecond, true},
		"as the owner":       {true, 2400 * time.Millisecond, true},
		"without the blocks": {true, time.Hour, false},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, 1, 0, func(t *testing.T, w *testCluster) {
				var returned atomic.Pointer[assembly.Site]
				w.addSharingBackend("w1", 1, false)
				w.AddBackend("w2", func(spec *assembly.Spec) {
					w.share(spec, "w2")
					w.delayLaterDials(spec.Cluster, &returned, tt.delay)
				})
				w.awaitReady("w2")

				w.Kill("w2")
				abuser := i2p.Hash{1}
				conn := ct.Must(w.Operate(t.Context()))
				ct.Must(conn.Visitors().Survey(t.Context(), &visitorpb.SurveyRequest{Change: &visitorpb.Change{Visitor: abuser[:]}}))
				conn.Close()
				if tt.isAlone {
					w.Kill("w1")
					time.Sleep(time.Minute) // the leader no longer waits for that owner
				}

				w.Revive("w2")
				returned.Store(w.Backends["w2"])
				ct.Await(t, "w2 to take visitors", func() bool { return w.Backends["w2"].OwnStatus().Detached == nil })
				if _, hasBlock := w.Backends["w2"].Blocked()[abuser]; hasBlock != tt.wantsBlock {
					t.Errorf("w2 takes visitors, and has the block: %v, want %v", hasBlock, tt.wantsBlock)
				}
			})
		})
	}
}

// delayLaterDials delays the new connections to balancers once the backend has heard a leader.
func (w *testCluster) delayLaterDials(c *assembly.Cluster, backend *atomic.Pointer[assembly.Site], delay time.Duration) {
	dial := c.Dial
	c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		site := backend.Load()
		if site != nil && site.OwnStatus().Owner != "" && slices.Contains(c.Balancers, address) {
			retry.Sleep(ctx, delay)
		}
		return dial(ctx, address)
	}
}
