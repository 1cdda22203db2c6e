package roles

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

func distinctLengths(tunnels []link.Tunnel) (all []int) {
	for _, tunnel := range tunnels {
		all = append(all, len(tunnel.Hops))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// TestTunnelSettings checks that a new policy replaces the tunnels of one router at a time, and
// that SAM options apply to each direction.
func TestTunnelSettings(t *testing.T) {
	runCluster(t, 1, 2, 1, func(t *testing.T, w *testCluster) {
		v := w.newVisitor()
		w.awaitPublished("f1:3 f2:2")
		w.expectPage(v, "w1", 10*time.Second)
		w.setPolicy(&clusterpb.Policy{Hops: 4})
		for range 10 {
			w.expectPage(v, "w1", 10*time.Second)
			time.Sleep(7 * time.Second)
		}
		for name, r := range w.routers {
			if in, out := r.Seize(t, 5); !slices.Equal(distinctLengths(append(in, out...)), []int{4}) {
				t.Errorf("%s has tunnels of %v inbound and %v outbound hops, want 4", name, distinctLengths(in), distinctLengths(out))
			}
		}

		r := w.network.NewRouter()
		h := ct.Must(onelease.NewHosting(onelease.HostingConfig{Routers: []onelease.Router{{Name: "a", Own: &onelease.OwnRouter{Dial: r.Dial}}}, Logger: w.Log}))
		defer h.Close()
		synctest.Wait()
		if _, err := h.Open(t.Context(), onelease.Opening{Options: i2p.Mapping{"inbound.length": "0"}}); !errors.Is(err, onelease.ErrOption) {
			t.Errorf("Open with zero hops = %v, want ErrOption", err)
		}
		ct.Must(h.Open(t.Context(), onelease.Opening{Options: i2p.Mapping{
			"inbound.length": "1", "outbound.length": "2", "outbound.lengthVariance": "1", "outbound.quantity": "16",
		}}))
		if in, out := r.Seize(t, 16); !slices.Equal(distinctLengths(in), []int{1}) || !slices.Equal(distinctLengths(out), []int{2, 3}) {
			t.Errorf("tunnels have %v inbound and %v outbound hops, want [1] and [2 3]", distinctLengths(in), distinctLengths(out))
		}
	})
}

// TestSessionLeasesIgnoreRouters opens what a SAM session does, on more routers than it has leases.
func TestSessionLeasesIgnoreRouters(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network for minutes
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		network := ct.NewNetwork(t)
		config := onelease.HostingConfig{Logger: ct.Quiet}
		var routers []*ct.Router
		for i := range 6 {
			routers = append(routers, network.NewRouter())
			config.Routers = append(config.Routers, onelease.Router{Name: fmt.Sprint("r", i), Own: &onelease.OwnRouter{Dial: routers[i].Dial}})
		}
		h := ct.Must(onelease.NewHosting(config))
		defer h.Close()
		synctest.Wait()

		supplied := ct.Must(i2p.GenerateKeys())
		fewer := ct.Must(i2p.GenerateKeys())
		ct.Must(h.Open(t.Context(), onelease.Opening{Keys: supplied, Publish: true}))
		ct.Must(h.Open(t.Context(), onelease.Opening{Keys: fewer, Publish: true, Options: i2p.Mapping{"inbound.quantity": "2"}}))
		time.Sleep(4 * time.Minute)

		most := map[i2p.Hash]int{}
		for _, r := range routers {
			published, _ := r.Recorded()
			for _, signed := range published {
				ls := ct.Must(leaseplan.Parse(signed))
				most[ls.Destination.Hash()] = max(most[ls.Destination.Hash()], len(ls.Leases))
			}
		}
		if got := most[supplied.Destination.Hash()]; got != 5 {
			t.Errorf("a session with its own keys has up to %d leases, want 5", got)
		}
		if got := most[fewer.Destination.Hash()]; got != 2 {
			t.Errorf("a session with inbound.quantity=2 has up to %d leases, want 2", got)
		}
	})
}

// TestMinHops checks that a frontend keeps its own minimum length under a shorter policy, and follows
// a longer one.
func TestMinHops(t *testing.T) {
	runCluster(t, 1, 0, 0, func(t *testing.T, w *testCluster) {
		w.setPolicy(&clusterpb.Policy{Hops: 1})
		w.routers["f1"] = w.network.NewRouter()
		w.AddFrontend("f1", func(c *frontend.Config) {
			ct.OnRouter(w.routers["f1"])(c)
			c.MinHops = func(string) int { return 2 }
		})
		w.AddBackend("w1", nil)
		w.awaitReady("w1")
		hops := func() int { return w.Frontends["f1"].Driver().Status().Spec.Inbound.Length }
		if got := hops(); got != 2 {
			t.Errorf("tunnels have %d hops under a policy of 1, want the minimum of 2", got)
		}
		w.setPolicy(&clusterpb.Policy{Hops: 4})
		ct.Await(t, "tunnels of 4 hops", func() bool { return hops() == 4 })
	})
}
