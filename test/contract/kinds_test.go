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
	ct "github.com/onelease/onelease/internal/testkit/clustertest"
	"github.com/onelease/onelease/test/embedded"
)

// A kind is a network with routers of one kind, of which at least two serve.
type kind struct {
	routers []onelease.Router
	// frontend configures the frontend of a router.
	frontend func(i int) func(*frontend.Config)
	kill     func(i int)
	// tunnels returns the tunnel lengths and the outbound quantity that a router uses for a site.
	// On Onelease routers, calling it takes the tunnels away from the site.
	tunnels func(i int, site i2p.Hash) (inbound, outbound, quantity int)
	// lookup queries the netDB.
	lookup func(i2p.Hash) *i2p.LeaseSet2
	// visitor is another, published Destination.
	visitor backend.Node
	// names subscribes to the feed that the visitor serves, and fetchers receives the Destinations
	// that fetch it.
	names    onelease.Names
	fetchers chan i2p.Hash
}

// serveFeed makes the visitor serve a hosts.txt that lists it as listed.i2p.
func (k *kind) serveFeed(t *testing.T) {
	dest := k.visitor.Destination()
	k.names, k.fetchers = onelease.Names{Subscriptions: []string{"http://" + dest.Base32() + "/hosts.txt"}}, make(chan i2p.Hash, 100)
	feed := backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		k.fetchers <- backend.RemoteOf(r.Context()).Hash
		fmt.Fprintf(w, "listed.i2p=%s\n", dest.Base64())
	}))
	inBackground(t, func(ctx context.Context) error { return feed.Serve(ctx, k.visitor) })
	ct.Await(t, "the feed's LeaseSet to reach the netDB", func() bool { return k.lookup(dest.Hash()) != nil })
}

func stockRouters(t *testing.T) *kind {
	network := embedded.Start(embedded.Config{})
	t.Cleanup(network.Close)
	k := &kind{routers: network.Routers()}
	k.frontend = func(i int) func(*frontend.Config) {
		return func(c *frontend.Config) {
			r := k.routers[i]
			c.Member, c.Publisher, c.Router.Dial, c.DontPublish = r.Member, r.Publisher, r.Dial, r.DontPublish
		}
	}
	k.kill = func(i int) { network.Router(k.routers[i].Name).Kill() }
	k.tunnels = func(i int, site i2p.Hash) (int, int, int) {
		options, _ := network.Router(k.routers[i].Name).Session(site)
		spec := i2p.TunnelSpec{}.With(options)
		return spec.Inbound.Length, spec.Outbound.Length, spec.Outbound.Quantity
	}
	k.lookup = func(hash i2p.Hash) *i2p.LeaseSet2 {
		signed, _ := network.Lookup(hash)
		ls, _, _ := i2p.ParseLeaseSet2(signed)
		return ls
	}
	router := network.NewRouter(simnet.RouterConfig{Name: "visitor", Profile: simnet.I2PD258})
	visitor := ct.Must(onelease.Start(onelease.Config{Logger: ct.Quiet, Routers: []onelease.Router{
		{Name: "visitor", Dial: router.DialI2CP, Member: true, Publisher: true, Embedded: true},
	}}))
	t.Cleanup(func() { visitor.Close() })
	k.visitor = visitor
	return k
}

// oneleaseRouters returns a constructor of kinds that share one network.
func oneleaseRouters(t *testing.T) func(*testing.T) *kind {
	network := ct.NewNetwork(t)
	visitors := network.NewHosting()
	return func(t *testing.T) *kind {
		routers := []*ct.Router{network.NewRouter(), network.NewRouter()}
		k := &kind{lookup: network.Lookup, visitor: ct.Must(visitors.Open(t.Context(), onelease.Opening{Publish: true})).Host()}
		for i, r := range routers {
			k.routers = append(k.routers, onelease.Router{Name: fmt.Sprint("router-", i), Own: &onelease.OwnRouter{Dial: r.Dial}})
		}
		k.frontend = func(i int) func(*frontend.Config) { return ct.OnRouter(routers[i]) }
		k.kill = func(i int) { routers[i].Kill() }
		k.tunnels = func(i int, _ i2p.Hash) (int, int, int) {
			in, out := routers[i].Seize(t, tunnels)
			return len(in[0].Hops), len(out[0].Hops), routers[i].Spec().Outbound.Quantity
		}
		return k
	}
}
