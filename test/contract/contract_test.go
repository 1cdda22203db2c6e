// Package contract checks that settings, commands and status mean the same on both kinds of router,
// however a site is assembled.
package contract

import (
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/cluster/pki"
	ct "github.com/onelease/onelease/internal/testkit/clustertest"
)

// Every site uses these settings. None equals its default.
const (
	hops    = 4
	tunnels = 4
	leases  = 2 // a stock router may report only its first tunnel for minutes
	page    = "hello"
)

func TestContract(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for publications in real time")
	}
	var all sync.WaitGroup // t.Parallel would run only two at a time, and they mostly wait
	defer all.Wait()
	for kindName, newKind := range map[string]func(*testing.T) *kind{"stock": stockRouters, "own": oneleaseRouters(t)} {
		for name, deploy := range map[string]func(*testing.T, *kind) *deployment{
			"Start": byStart, "up": byUp, "cluster": byCluster(true), "backend": byCluster(false), "sam": bySAM,
		} {
			all.Go(func() {
				t.Run(kindName+"/"+name, func(t *testing.T) {
					k := newKind(t)
					k.serveFeed(t)
					d := deploy(t, k)
					for _, clause := range []func(*testing.T, *kind, *deployment){checkLeaseSet, checkVisit, checkLookup, checkHostNames, checkKeys, checkCertificate, checkDrain, checkStatus, checkTunnelSettings} {
						clause(t, k, d)
					}
				})
			})
		}
	}
}

// checkLeaseSet checks that the netDB has the configured leases and options, dated by the routers'
// clocks.
func checkLeaseSet(t *testing.T, k *kind, d *deployment) {
	var ls *i2p.LeaseSet2
	defer func() {
		if t.Failed() && ls != nil {
			t.Logf("the netDB has %d leases", len(ls.Leases))
		}
	}()
	ct.Await(t, "the LeaseSet to reach the netDB", func() bool {
		time.Sleep(time.Second)
		ls = k.lookup(d.dest.Hash())
		return ls != nil && (d.listed == nil || len(ls.Leases) == leases)
	})
	if clockLead := time.Until(ls.Published); clockLead > time.Minute {
		t.Errorf("LeaseSet is dated %v in the future, want at most a minute", clockLead)
	}
	if !maps.Equal(ls.Options, d.options) || d.options != nil && len(ls.Keys) != 1 {
		t.Errorf("LeaseSet has %d keys and options %v, want %v", len(ls.Keys), ls.Options, d.options)
	}
}

func checkVisit(t *testing.T, k *kind, d *deployment) {
	if got, err := ct.Get(k.visitor, d.dest, 2*time.Minute); got != page || err != nil {
		t.Fatalf("page = %q, %v; want %q", got, err, page)
	}
}

func checkLookup(t *testing.T, k *kind, d *deployment) {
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
func checkHostNames(t *testing.T, k *kind, d *deployment) {
	if !d.subscribes {
		return
	}
	ct.Await(t, "the subscribed name to resolve", func() bool { return d.resolve("listed.i2p") == nil })
	if d.resolve("unlisted.i2p") == nil {
		t.Error("an unlisted name was resolved, want an error")
	}
	if <-k.fetchers == d.dest.Hash() {
		t.Error("the subscription was fetched by the site's own Destination")
	}
}

// checkKeys checks that the node can use protocol 17 datagrams. They need the master key, which a
// cluster hands over if its policy allows it.
func checkKeys(t *testing.T, _ *kind, d *deployment) {
	if d.node == nil {
		return
	}
	if _, err := d.node.ListenPacket(backend.Datagram, 7); err != nil {
		t.Error(err)
	}
}

func checkCertificate(t *testing.T, _ *kind, d *deployment) {
	if d.certificate == "" {
		return
	}
	ct.Await(t, "the certificate to be renewed", func() bool {
		c, err := pki.Load(d.certificate)
		return err == nil && time.Until(c.Expires()) > pki.DefaultLife/2
	})
}

func checkDrain(t *testing.T, k *kind, d *deployment) {
	if d.drain == nil {
		return
	}
	first, second := k.routers[0].Name, k.routers[1].Name
	both := func() bool { return d.listed(first) > 0 && d.listed(second) > 0 }
	ct.Await(t, "both routers to be listed", both)
	if err := d.drain(first, true); err != nil {
		t.Fatal(err)
	}
	if d.drain(second, true) == nil || d.drain("nobody", true) == nil {
		t.Error("draining the last router or an unknown one succeeded, want an error")
	}
	ct.Await(t, "the drained router to leave the LeaseSet", func() bool { return d.listed(first) == 0 && d.listed(second) > 0 })
	checkVisit(t, k, d)
	if err := d.drain(first, false); err != nil {
		t.Fatal(err)
	}
	ct.Await(t, "both routers to be listed again", both)
}

// checkStatus checks that a killed router remains in the status and is shown as down.
func checkStatus(t *testing.T, k *kind, d *deployment) {
	want := map[string]bool{}
	for _, r := range k.routers {
		want[r.Name] = true
	}
	ct.Await(t, "all routers to be shown as up", func() bool { return maps.Equal(d.routers(), want) })
	k.kill(0)
	want[k.routers[0].Name] = false
	ct.Await(t, "the killed router to be shown as down", func() bool { return maps.Equal(d.routers(), want) })
}

func checkTunnelSettings(t *testing.T, k *kind, d *deployment) {
	if in, out, quantity := k.tunnels(1, d.dest.Hash()); in != hops || out != hops || quantity != tunnels {
		t.Errorf("inbound hops = %d, outbound tunnels = %d, outbound hops = %d; want %d, %d and %d", in, quantity, out, hops, tunnels, hops)
	}
}
