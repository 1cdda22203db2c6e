package contract

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/embedded"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// A testNetwork is an I2P network for one test. Its routers are either all stock routers or all
// Onelease routers, and at least two of them can serve the site.
type testNetwork struct {
	routers []onelease.Router
	// configureFrontend returns a function that configures a frontend to use router i.
	configureFrontend func(i int) func(*frontend.Config)
	killRouter        func(i int)
	// tunnelSettings returns the tunnel lengths and the outbound tunnel quantity that router i uses
	// for a site. On a Onelease router, the site can no longer use its tunnels after the call.
	tunnelSettings func(i int, site i2p.Hash) (inbound, outbound, quantity int)
	// lookupLeaseSet returns a Destination's LeaseSet from the netDB, or nil if there is none.
	lookupLeaseSet func(i2p.Hash) *i2p.LeaseSet2
	// visitor is a second published Destination, which visits the site and serves the hosts.txt
	// feed.
	visitor backend.Node
	// names configures a subscription to the visitor's feed. feedClients receives the hash of each
	// Destination that fetches the feed.
	names       onelease.Names
	feedClients chan i2p.Hash
}

// serveFeed makes the visitor serve a hosts.txt that maps listed.i2p to the visitor's Destination.
func (k *testNetwork) serveFeed(t *testing.T) {
	dest := k.visitor.Destination()
	k.names, k.feedClients = onelease.Names{Subscriptions: []string{"http://" + dest.Base32() + "/hosts.txt"}}, make(chan i2p.Hash, 100)
	feed := backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		k.feedClients <- backend.RemoteOf(r.Context()).Hash
		fmt.Fprintf(w, "listed.i2p=%s\n", dest.Base64())
	}))
	runInBackground(t, func(ctx context.Context) error { return feed.Serve(ctx, k.visitor) })
	ct.Await(t, "the feed's LeaseSet to reach the netDB", func() bool { return k.lookupLeaseSet(dest.Hash()) != nil })
}

// newStockNetwork starts a network of simulated stock routers.
func newStockNetwork(t *testing.T) *testNetwork {
	network := embedded.Start(embedded.Config{})
	t.Cleanup(network.Close)
	k := &testNetwork{routers: network.Routers()}
	k.configureFrontend = func(i int) func(*frontend.Config) {
		return func(c *frontend.Config) {
			r := k.routers[i]
			c.Member, c.Publisher, c.Router.Dial, c.DontPublish = r.Member, r.Publisher, r.Dial, r.DontPublish
		}
	}
	k.killRouter = func(i int) { network.Router(k.routers[i].Name).Kill() }
	k.tunnelSettings = func(i int, site i2p.Hash) (int, int, int) {
		options, _ := network.Router(k.routers[i].Name).Session(site)
		spec := i2p.TunnelSpec{}.With(options)
		return spec.Inbound.Length, spec.Outbound.Length, spec.Outbound.Quantity
	}
	k.lookupLeaseSet = func(hash i2p.Hash) *i2p.LeaseSet2 {
		signed, _ := network.Lookup(hash)
		ls, _, _ := i2p.ParseLeaseSet2(signed)
		return ls
	}
	router := network.NewRouter(simnet.RouterConfig{Name: "visitor", Profile: simnet.I2PD258})
	visitor := ct.Must(onelease.Start(onelease.Config{Logger: ct.Quiet, Routers: []onelease.Router{
		{Name: "visitor", Dial: router.DialI2CP, Member: true, Publisher: true, Simulated: true},
	}}))
	t.Cleanup(func() { visitor.Close() })
	k.visitor = visitor
	return k
}

// oneleaseNetworkFactory returns a function that creates a testNetwork with two new Onelease
// routers. All those routers join the same underlying network.
func oneleaseNetworkFactory(t *testing.T) func(*testing.T) *testNetwork {
	network := ct.NewNetwork(t)
	visitorHosting := network.NewHosting()
	return func(t *testing.T) *testNetwork {
		routers := []*ct.Router{network.NewRouter(), network.NewRouter()}
		k := &testNetwork{lookupLeaseSet: network.Lookup, visitor: ct.Must(visitorHosting.Open(t.Context(), onelease.Opening{Publish: true})).Host()}
		for i, r := range routers {
			k.routers = append(k.routers, onelease.Router{Name: fmt.Sprint("router-", i), Own: &onelease.OwnRouter{Dial: r.Dial}})
		}
		k.configureFrontend = func(i int) func(*frontend.Config) { return ct.OnRouter(routers[i]) }
		k.killRouter = func(i int) { routers[i].Kill() }
		k.tunnelSettings = func(i int, _ i2p.Hash) (int, int, int) {
			in, out := routers[i].Seize(t, tunnels)
			return len(in[0].Hops), len(out[0].Hops), routers[i].Spec().Outbound.Quantity
		}
		return k
	}
}
