// Package embedded is an in-process I2P network for tests and experiments. It provides routers to
// host a Destination on and remotes that reach it. It needs nothing installed and opens no socket.
//
//	network := embedded.Start(embedded.Config{})
//	defer network.Close()
//	go onelease.Run(ctx, onelease.Config{Keys: keys, Routers: network.Routers(), Service: service})
//	client := http.Client{Transport: &http.Transport{DialContext: network.Remote().DialContext}}
//	response, err := client.Get("http://" + keys.Destination.Base32() + "/")
//
// All parts of Onelease run as they do on real stock routers: I2CP sessions, LeaseSets in a netDB,
// and SAM between frontends and backend. The commands "demo" and "simnet" run the same network.
//
// # Fidelity
//
// Routers lose, refuse, forget and delay as simnet models it, with 50 ms between any two points.
// The one exception is that a Destination's first tunnels on each router take 0.8 s instead of 15
// s, so that the first request is answered in a second or two. Later tunnels, including those after
// the loss of a router or session, take the full time. See Config.Slow.
//
// The network uses package time, so under testing/synctest it runs on virtual time.
package embedded

import (
	"context"
	"log/slog"
	"net"
	"net/http"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/operator/demo/embedded"
)

// The types are declared here, since "go doc" shows neither the fields nor the methods of an alias.

// Config configures a Network. The zero value has two members and no loss.
type Config struct {
	// Members is the number of serving routers, 2 if 0; one publisher is added. Network.Router
	// knows them as "member-1" and so on, and "publisher".
	Members int
	// Profile is the behaviour of all routers; simnet.I2PD258 if its Name is empty.
	Profile simnet.Profile
	// Link is the latency and loss between any two Destinations.
	Link simnet.Link
	// PublicProfile makes each Remote as distant and slow as a visitor on the public network; see
	// simnet.RemoteConfig.
	PublicProfile bool
	// Seed seeds all random choices.
	Seed uint64
	// Slow makes first tunnels take as long as later ones.
	Slow bool
	// Names are host names, such as "zzz.i2p", in the address books of all routers. Each names a
	// remote with a small site.
	Names []string
	// Logger receives the network's log; nil discards it.
	Logger *slog.Logger
}

// A Network is a running network. Its simnet.Network supports inspection and fault injection:
// network.Router("member-1").Kill() simulates a power cut.
type Network struct {
	*simnet.Network
	shared *embedded.Network
}

// Start starts a Network. Close it after the Destinations on it have stopped.
func Start(cfg Config) *Network {
	shared := embedded.Start(embedded.Config(cfg))
	return &Network{Network: shared.Network, shared: shared}
}

// Routers returns routers for onelease.Config.Routers. Several Destinations may share them.
func (n *Network) Routers() []onelease.Router { return n.shared.Routers() }

// Remote adds a Remote to the network.
func (n *Network) Remote() *Remote {
	shared := n.shared.Remote()
	return &Remote{Remote: shared.Remote, shared: shared}
}

// Close stops the network and everything on it.
func (n *Network) Close() { n.shared.Close() }

// A Remote is a client on the network: a Destination with a published LeaseSet, on a separate
// router.
type Remote struct {
	*simnet.Remote
	shared *embedded.Remote
}

// DialContext opens a stream to "host:port", where the host is a b32 address or one of
// Config.Names. It can be used as http.Transport.DialContext. Unlike a real router, it waits until
// the Destination is in the netDB, so that a program can start one and dial it immediately; it
// waits for a minute if ctx has no deadline. It returns the errors of Stack.Dial,
// simnet.ErrRouterDown, ErrClosed, or the context's error.
func (r *Remote) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return r.shared.DialContext(ctx, network, address)
}

// Client returns an HTTP client that dials through r.
func (r *Remote) Client() *http.Client { return r.shared.Client() }
