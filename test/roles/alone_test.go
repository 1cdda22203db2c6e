package roles

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/test/switches"

	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// A standaloneSite is a site without a cluster, whose routers, named a, b and so on, run on other
// machines.
type standaloneSite struct {
	*onelease.Node
	t       *testing.T
	dir     string
	lan     *ct.LAN
	routers map[string]*ct.Router
}

func runStandalone(t *testing.T, routers int, test func(*testing.T, *standaloneSite)) {
	switches.SkipUnlessLong(t) // simulates a network for minutes
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		network, a := ct.NewNetwork(t), &standaloneSite{t: t, dir: t.TempDir(), lan: &ct.LAN{}, routers: map[string]*ct.Router{}}
		for i := range routers {
			name := string(rune('a' + i))
			a.routers[name] = network.NewRouter()
			a.lan.Serve(name, a.routers[name].Dial)
		}
		defer a.restart()
		test(t, a)
	})
}

// restart stops the site, and starts it again on the given routers, if there are any.
func (a *standaloneSite) restart(routers ...string) {
	if a.Node != nil {
		a.Close()
	}
	config := onelease.Config{Dir: a.dir, Service: ct.Page("hello"), Logger: ct.Quiet}
	for _, name := range routers {
		dial := func(ctx context.Context) (net.Conn, error) { return a.lan.Dial(ctx, "site", name+":7670") }
		config.Routers = append(config.Routers, onelease.Router{Name: name, Own: &onelease.OwnRouter{Dial: dial}})
	}
	if len(routers) > 0 {
		a.Node = ct.Must(onelease.Start(config))
	}
}

func (a *standaloneSite) awaitListed(want string) {
	a.t.Helper()
	var got []string
	defer func() {
		if a.t.Failed() {
			a.t.Logf("last lease counts: %v; status: %v", got, assembly.SiteOf(a.Node).Status().Leader)
		}
	}()
	ct.Await(a.t, "the lease counts to be "+want, func() bool {
		got = nil
		for _, f := range assembly.SiteOf(a.Node).Status().Leader.GetFrontends() {
			got = append(got, fmt.Sprint(f.GetName(), ":", f.GetListed()))
		}
		return strings.Join(got, " ") == want
	})
}

func TestDrainIsKept(t *testing.T) {
	runStandalone(t, 2, func(t *testing.T, a *standaloneSite) {
		a.restart("a", "b")
		a.awaitListed("a:3 b:2")
		ct.Check(assembly.SiteOf(a.Node).DrainFast("a"))
		a.awaitListed("a:0 b:5")
		time.Sleep(time.Second) // the routers learn of it
		a.restart("a", "b")
		time.Sleep(11 * time.Minute) // every lease is replaced
		a.awaitListed("a:0 b:5")
		a.lan.Hang("b")
		a.restart("a", "b")
		a.awaitListed("a:5 b:0") // the drained router is the only one left
		time.Sleep(time.Minute)  // ordered tunnels replace its spares, whose lanes b would otherwise inherit
		a.lan.Heal()
		a.restart("a") // removing b clears the drain
		a.restart("a", "b")
		a.awaitListed("a:3 b:2")
	})
}

// TestHungRouter checks that a hung router counts as one loss, however often it is dialed, and is
// used soon after it recovers.
func TestHungRouter(t *testing.T) {
	runStandalone(t, 2, func(t *testing.T, a *standaloneSite) {
		a.restart("a", "b")
		a.awaitListed("a:3 b:2")
		a.lan.Hang("b")
		time.Sleep(2 * time.Minute)
		a.awaitListed("a:5 b:0")
		a.lan.Heal()
		took := ct.Await(t, "router b to reconnect", func() bool { return assembly.SiteOf(a.Node).Status().Own.Routers[1].Up })
		if losses := assembly.SiteOf(a.Node).Status().Own.Routers[1].Losses; losses != 1 || took > 15*time.Second {
			t.Errorf("router b has %d losses and reconnected after %v, want 1 loss and at most 15s", losses, took)
		}
	})
}

// TestDefaultLeases checks that the number of leases does not count the routers.
func TestDefaultLeases(t *testing.T) {
	runStandalone(t, 6, func(t *testing.T, a *standaloneSite) {
		a.restart("a", "b", "c", "d", "e", "f")
		time.Sleep(3 * time.Minute) // a sixth lease would wait for its place in the schedule
		if got := assembly.SiteOf(a.Node).Status().Own.LeaseSet; got.Leases != 5 || got.Routers != 5 {
			t.Errorf("LeaseSet status = %+v, want 5 leases and routers", got)
		}
	})
}
