// Package contract checks that settings, commands and status mean the same on both kinds of router,
// however a site is assembled.
package contract

import (
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// Every site in these tests uses the following settings, which all differ from the defaults.
const (
	hops    = 4
	tunnels = 4
	leases  = 2 // a stock router may report only its first tunnel for minutes
	page    = "hello"
)

func TestContract(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for publications in real time
	var wg sync.WaitGroup      // t.Parallel would run only two subtests at a time, although they mostly wait
	defer wg.Wait()
	for kindName, newNetwork := range map[string]func(*testing.T) *testNetwork{"stock": newStockNetwork, "own": oneleaseNetworkFactory(t)} {
		for name, deploy := range map[string]func(*testing.T, *testNetwork) *deployment{
			"Start": deployWithStart, "up": deployWithUp, "cluster": deployCluster(true), "backend": deployCluster(false), "sam": deployWithSAM,
		} {
			wg.Go(func() {
				t.Run(kindName+"/"+name, func(t *testing.T) {
					k := newNetwork(t)
					k.serveFeed(t)
					d := deploy(t, k)
					for _, check := range []func(*testing.T, *testNetwork, *deployment){checkLeaseSet, checkVisit, checkLookup, checkHostNames, checkKeys, checkCertificate, checkDrain, checkStatus, checkTunnelSettings} {
						check(t, k, d)
					}
				})
			})
		}
	}
}

// checkLeaseSet checks that the LeaseSet in the netDB has the configured leases and options, and
// that its publication time follows the routers' clocks.
func checkLeaseSet(t *testing.T, k *testNetwork, d *deployment) {
	var ls *i2p.LeaseSet2
	defer func() {
		if t.Failed() && ls != nil {
			t.Logf("the netDB has %d leases", len(ls.Leases))
		}
	}()
	ct.Await(t, "the LeaseSet to reach the netDB", func() bool {
		time.Sleep(time.Second)
		ls = k.lookupLeaseSet(d.dest.Hash())
		return ls != nil && (d.listedLeases == nil || len(ls.Leases) == leases)
	})
	if clockLead := time.Until(ls.Published); clockLead > time.Minute {
		t.Errorf("LeaseSet is dated %v in the future, want at most a minute", clockLead)
	}
	if !maps.Equal(ls.Options, d.options) || (d.options != nil && len(ls.Keys) != 1) {
		t.Errorf("LeaseSet has %d keys and options %v, want options %v and, if there are options, 1 key", len(ls.Keys), ls.Options, d.options)
	}
}

func checkVisit(t *testing.T, k *testNetwork, d *deployment) {
	if got, err := ct.Get(k.visitor, d.dest, 2*time.Minute); got != page || err != nil {
		t.Fatalf("page = %q, %v; want %q", got, err, page)
	}
}

func checkLookup(t *testing.T, k *testNetwork, d *deployment) {
	if d.resolve == nil {
		return
	}
	ct.Await(t, "the visitor's address to resolve", func() bool { return d.resolve(k.visitor.Destination().Base32()) == nil })
	if d.resolve(i2p.Hash{1}.Base32()) == nil {
		t.Error("an unused address was resolved, want an error")
	}
}

// checkHostNames checks that a subscription is fetched over I2P, by a Destination other than the
// site's.
func checkHostNames(t *testing.T, k *testNetwork, d *deployment) {
	if !d.hasSubscription {
		return
	}
	ct.Await(t, "the subscribed name to resolve", func() bool { return d.resolve("listed.i2p") == nil })
	if d.resolve("unlisted.i2p") == nil {
		t.Error("an unlisted name was resolved, want an error")
	}
	if <-k.feedClients == d.dest.Hash() {
		t.Error("the subscription was fetched by the site's own Destination")
	}
}

// checkKeys checks that the node can use protocol 17 datagrams. They need the master key, which a
// cluster hands over if its policy allows it.
func checkKeys(t *testing.T, _ *testNetwork, d *deployment) {
	if d.node == nil {
		return
	}
	if _, err := d.node.ListenPacket(backend.Datagram, 7); err != nil {
		t.Error(err)
	}
}

func checkCertificate(t *testing.T, _ *testNetwork, d *deployment) {
	if d.certDir == "" {
		return
	}
	ct.Await(t, "the certificate to be renewed", func() bool {
		c, err := pki.Load(d.certDir)
		return err == nil && time.Until(c.Expires()) > pki.DefaultLife/2
	})
}

func checkDrain(t *testing.T, k *testNetwork, d *deployment) {
	if d.drain == nil {
		return
	}
	first, second := k.routers[0].Name, k.routers[1].Name
	bothListed := func() bool { return d.listedLeases(first) > 0 && d.listedLeases(second) > 0 }
	ct.Await(t, "both routers to be listed", bothListed)
	if err := d.drain(first, true); err != nil {
		t.Fatal(err)
	}
	if d.drain(second, true) == nil || d.drain("nobody", true) == nil {
		t.Error("draining the last router or an unknown one succeeded, want an error")
	}
	ct.Await(t, "the drained router to leave the LeaseSet", func() bool { return d.listedLeases(first) == 0 && d.listedLeases(second) > 0 })
	checkVisit(t, k, d)
	if err := d.drain(first, false); err != nil {
		t.Fatal(err)
	}
	ct.Await(t, "both routers to be listed again", bothListed)
}

// checkStatus checks that a killed router remains in the status and is shown as down.
func checkStatus(t *testing.T, k *testNetwork, d *deployment) {
	want := map[string]bool{}
	for _, r := range k.routers {
		want[r.Name] = true
	}
	ct.Await(t, "all routers to be shown as up", func() bool { return maps.Equal(d.routersUp(), want) })
	k.killRouter(0)
	want[k.routers[0].Name] = false
	ct.Await(t, "the killed router to be shown as down", func() bool { return maps.Equal(d.routersUp(), want) })
}

func checkTunnelSettings(t *testing.T, k *testNetwork, d *deployment) {
	if in, out, quantity := k.tunnelSettings(1, d.dest.Hash()); in != hops || out != hops || quantity != tunnels {
		t.Errorf("inbound hops = %d, outbound tunnels = %d, outbound hops = %d; want %d, %d and %d", in, quantity, out, hops, tunnels, hops)
	}
}
