package roles

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/renew"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// checkOf returns a check of a balancer's status, or the zero Check if it has no such check.
func checkOf(c *ct.Cluster, balancer, name string) admin.Check {
	for _, check := range rolestatus.BalancerNode(c.Node(balancer), time.Now()).Checks {
		if check.Name == name {
			return check
		}
	}
	return admin.Check{}
}

// awaitCheck waits until every running balancer has the check, with a line that contains want.
func awaitCheck(t *testing.T, c *ct.Cluster, name, want string) {
	t.Helper()
	for _, n := range c.Nodes() {
		for start := time.Now(); c.Runs(n.Name()); time.Sleep(500 * time.Millisecond) {
			if got := checkOf(c, n.Name(), name).String(); strings.Contains(got, want) {
				break
			} else if time.Since(start) > time.Minute {
				t.Fatalf("check %s of %s = %q, want it to contain %q", name, n.Name(), got, want)
			}
		}
	}
}

// sharing makes a backend serve together with the others.
func sharing(c *ct.Cluster, name string) func(*assembly.Spec) {
	return func(spec *assembly.Spec) {
		spec.Cluster.SAM, spec.Cluster.Listen = name+":7671", func(string) (net.Listener, error) { return c.LAN.Listen(name), nil }
	}
}

// TestLostMachineIsMissed checks that a frontend and a backend that die together with the leader
// stay listed until their machine is removed.
func TestLostMachineIsMissed(t *testing.T) {
	runCluster(t, 3, 0, 0, func(t *testing.T, w *testCluster) {
		for _, m := range []string{"b1", "b2", "b3"} {
			w.addFrontend(m + ".r")
			w.AddBackend(m+".w", nil)
			w.awaitReady(m + ".w")
		}
		awaitCheck(t, w.Cluster, "tolerance", "1 more failure: 3 of 3 voters are up")
		lost := w.Leader().Name()
		for _, node := range []string{lost, lost + ".r", lost + ".w"} {
			w.Kill(node)
		}
		awaitCheck(t, w.Cluster, "machines", "[!] machines: 2 of 3 up; "+lost+" is down")
		awaitCheck(t, w.Cluster, "tolerance", "no further failure: 2 of 3 voters are up")

		w.Revive(lost)
		w.Revive(lost + ".w")
		awaitCheck(t, w.Cluster, "machines", "[!] machines: 3 of 3 up; frontend "+lost+".r is down")
		if check := checkOf(w.Cluster, w.Leader().Name(), "frontends"); !strings.Contains(check.Text, lost+".r is disconnected") {
			t.Errorf("leader's check = %v, want it to name the lost frontend", check)
		}

		conn := ct.Must(w.Operate(t.Context()))
		defer conn.Close()
		if got := ct.Must(conn.Nodes().RemoveMachine(t.Context(), &nodepb.RemoveMachineRequest{Name: lost})).GetRemoved(); len(got) != 3 {
			t.Errorf("removed nodes = %v, want the machine's three", got)
		}
		w.Kill(lost)
		awaitCheck(t, w.Cluster, "machines", "[+] machines: 2 of 2 up")
		awaitCheck(t, w.Cluster, "voters", "[!] voters: with 2 voters")

		ct.Await(t, "the list to be replicated", func() bool {
			leader := w.Leader()
			return leader != nil && len(leader.Store().State().Nodes) == 6
		})
	})
}

// TestBackendProblems checks that the list reports a backend that cannot reach the owner, and
// machines whose sites or service settings differ.
func TestBackendProblems(t *testing.T) {
	runCluster(t, 1, 1, 0, func(t *testing.T, w *testCluster) {
		for _, name := range []string{"w1", "w2"} {
			w.AddBackend(name, sharing(w.Cluster, name))
			w.awaitReady(name)
			w.Backends[name].SetDigest("same")
		}
		awaitCheck(t, w.Cluster, "settings", "[+]")
		w.Backends["w2"].SetDigest("other")
		awaitCheck(t, w.Cluster, "settings", "[!] settings: the services of default differ between w1 and w2")

		w.AddDestination("shop")
		w.AddBackendOf("shop", "s1", nil)
		w.Backends["s1"].SetDigest("shop")
		awaitCheck(t, w.Cluster, "sites", "[!] sites: s1 does not serve default; w1, w2 do not serve shop")

		awaitCheck(t, w.Cluster, "backends", "[+] backends: 2 of 2 up")
		w.LAN.Block("w2", "w1")
		awaitCheck(t, w.Cluster, "backends", "[!] backends: 1 of 2 up; w2 is unhealthy: not attached to the owner")
		w.LAN.Heal()

		w.addFrontend("f2")
		awaitCheck(t, w.Cluster, "frontends", "[+] frontends: 2 of 2")
		time.Sleep(10 * time.Second)
		w.Kill("f2")
		awaitCheck(t, w.Cluster, "frontends", "[!] frontends: 1 of 2")
		awaitCheck(t, w.Cluster, "destination shop", "[+]") // the problem is reported once
	})
}

// A stockCluster is a cluster on stock routers, whose frontends report to the node list.
type stockCluster struct {
	*ct.Cluster
	t       *testing.T
	network *simnet.Network
}

func runStockCluster(t *testing.T, balancers int, test func(*testing.T, *stockCluster)) {
	switches.SkipUnlessLong(t) // simulates a cluster for minutes
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		network := simnet.New(simnet.Config{Seed: 1, Logger: ct.Quiet})
		t.Cleanup(network.Close)
		test(t, &stockCluster{ct.New(t, balancers, nil), t, network})
	})
}

func (c *stockCluster) addFrontend(name string, publisher bool) {
	c.AddFrontend(name, func(config *frontend.Config) {
		config.Router.Dial = c.network.NewRouter(simnet.RouterConfig{Name: name, Profile: simnet.I2PD245}).DialI2CP
		config.Publisher = publisher
	})
	c.report(name)
}

// report makes a frontend report to the node list, as the onelease command does.
func (c *stockCluster) report(name string) {
	dir := c.Dir(pki.Frontend, name)
	node := renew.Node{
		Dir: dir, Credentials: ct.Must(pki.NewReloader(dir)), Balancers: c.Addresses(), Report: c.Frontends[name].NodeReport,
		Dial: func(ctx context.Context, address string) (net.Conn, error) { return c.LAN.Dial(ctx, name, address) },
	}
	var running sync.WaitGroup
	running.Go(func() { node.Maintain(c.t.Context(), c.Log) })
	c.t.Cleanup(running.Wait)
}

// TestBackendLearnsStockFrontends checks that a backend without a list of frontends attaches to
// those that serve, and follows additions and removals.
func TestBackendLearnsStockFrontends(t *testing.T) {
	runStockCluster(t, 1, func(t *testing.T, c *stockCluster) {
		c.AddBackend("early", nil)
		c.addFrontend("f1", false)
		c.addFrontend("p", true)
		<-c.Backends["early"].Done()
		if err := c.Backends["early"].Err(); err != assembly.ErrRouterKind {
			t.Errorf("error of a backend that started before the first frontend = %v, want ErrRouterKind", err)
		}
		c.Kill("early")
		time.Sleep(5 * time.Second)
		c.Revive("early")
		c.AddBackend("late", nil)
		awaitFrontends := func(want ...string) {
			t.Helper()
			for name, b := range c.Backends {
				ct.Await(t, "backend "+name+" to be attached to "+strings.Join(want, " and "), func() bool {
					var got []string
					for _, f := range b.Host().Stats().Frontends {
						if got = append(got, f.Name); f.Connects == 0 {
							return false
						}
					}
					return slices.Equal(got, want)
				})
			}
		}
		awaitFrontends("f1")
		ct.Await(t, "the site to be reachable", func() bool { return c.Status().GetUnreachable() == "" })
		c.addFrontend("f2", false)
		awaitFrontends("f1", "f2")
		ct.Check((&testCluster{Cluster: c.Cluster}).change(clusterpb.ChangeRequest_KIND_REMOVE_FRONTEND, "f1"))
		awaitFrontends("f2")
		ct.Await(t, "the removed frontend to report its removal", func() bool {
			return strings.Contains(rolestatus.Frontend(c.Frontends["f1"].Status(), nil, time.Now()).Line(), "not ready; member: removed from the cluster")
		})
	})
}
