package roles

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/raftstate"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// runBalancers runs test on a cluster that has only balancers, 20 ms apart.
func runBalancers(t *testing.T, balancers int, test func(*testing.T, *ct.Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		test(t, ct.New(t, balancers, func(_, _ string) time.Duration { return 20 * time.Millisecond }))
	})
}

// TestBalancerMoves moves each balancer in turn, including the leader, and one whose vote the change
// needs.
func TestBalancerMoves(t *testing.T) {
	for balancers := 1; balancers <= 3; balancers++ {
		t.Run(fmt.Sprint(balancers, " balancers"), func(t *testing.T) {
			runBalancers(t, balancers, func(t *testing.T, c *ct.Cluster) {
				for _, name := range slices.Backward(machineNames[:balancers]) {
					c.Move(name, 7661)
					ct.Await(t, name+" to be a voter at its new address", func() bool {
						leader := c.Leader()
						return leader != nil && slices.ContainsFunc(ct.Must(leader.Store().Members()), func(m raftstate.Member) bool {
							return m.ID == name && m.Addr == name+":7661" && m.Voter
						})
					})
					awaitClusterCheck(t, c, "machines", true, fmt.Sprintf("%d of %[1]d up", balancers), machineNames[:balancers]...)
				}
			})
		})
	}
}

// TestJoinWaitsForSlowMachine joins a cluster whose only machine needs ten seconds to respond.
func TestJoinWaitsForSlowMachine(t *testing.T) {
	runBalancers(t, 1, func(t *testing.T, c *ct.Cluster) {
		var token *pki.Token
		invite := func(conn *controlplane.Conn, ctx context.Context, r *clusterpb.InviteRequest, _ ...grpc.CallOption) (*clusterpb.InviteReply, error) {
			reply, err := conn.Invite(ctx, r)
			if err == nil {
				token, err = pki.ParseToken(reply.GetToken())
			}
			return reply, err
		}
		ct.Check(ct.Command(c, invite, &clusterpb.InviteRequest{Role: string(pki.Frontend), Name: "late"}))
		slowDial := func(ctx context.Context, addr string) (net.Conn, error) {
			time.Sleep(10 * time.Second)
			return c.Dial(ctx, addr)
		}
		if err := controlplane.Join(t.Context(), controlplane.JoinConfig{Dir: filepath.Join(t.TempDir(), "late"), Token: token, Dial: slowDial}); err != nil {
			t.Errorf("Join = %v, want it to wait", err)
		}
	})
}

// TestClosedPortOfFollower checks that neither side takes a closed port for a lost majority.
func TestClosedPortOfFollower(t *testing.T) {
	runBalancers(t, 3, func(t *testing.T, c *ct.Cluster) {
		c.LAN.SetOpen("b3:7660", false)
		c.LAN.Cut("b3")
		awaitClusterCheck(t, c, "majority", false, "the other machines have a majority, but their leader b1 does not reach this machine at b3:7660", "b3")
		c.LAN.SetOpen("b3:7660", true)
		awaitClusterCheck(t, c, "majority", true, "b1 leads", "b3")
	})
}

// TestForeignLeaseSet runs a second site with the cluster's keys.
func TestForeignLeaseSet(t *testing.T) {
	runCluster(t, 1, 1, 1, func(t *testing.T, w *testCluster) {
		reported := func() bool {
			return slices.ContainsFunc(rolestatus.LeaderChecks(w.Status(), time.Now()), func(c admin.Check) bool { return c.Name == "duplicate" && !c.OK })
		}
		time.Sleep(5 * time.Minute)
		if reported() {
			t.Fatal("a duplicate is reported before there is one")
		}
		other := ct.Must(onelease.Start(onelease.Config{
			Keys: w.Keys, Dir: t.TempDir(), Service: ct.Page("other"), Logger: ct.Quiet,
			Routers: []onelease.Router{{Name: "other", Own: &onelease.OwnRouter{Dial: w.network.NewRouter().Dial}}},
		}))
		defer other.Close()
		for start := time.Now(); !reported(); time.Sleep(5 * time.Second) {
			if time.Since(start) > time.Hour {
				t.Fatal("the other site is not reported")
			}
		}
	})
}
