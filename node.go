package onelease

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/site"
)

// A Node is a Destination of this program: others reach what it listens for, and it reaches
// theirs. All its parts are in this process. It has all methods of a backend.Node, which a
// Service gets.
type Node struct {
	site   *site.Site
	config Config
	mu     sync.Mutex // serializes ChangeRouters and AddBackend
}

// Start starts all parts. It returns when they run; routers may still be out
// of reach, and are tried until they answer: Ready waits for that. The Node runs until
// Close.
func Start(cfg Config) (*Node, error) {
	if cfg.OwnRouter && len(cfg.Routers) == 0 {
		own := new(OwnRouter)
		if cfg.Network != "" {
			var err error
			if own.Config.Network, err = router.ReadNetwork(cfg.Network); err != nil {
				return nil, fmt.Errorf("%w: %w", ErrConfig, err)
			}
		}
		cfg.OwnRouter, cfg.Network, cfg.Routers = false, "", []Router{{Name: "own", Own: own}}
	}
	if err := cfg.check(); err != nil {
		return nil, err
	}
	s, err := site.Start(cfg.spec())
	if err != nil {
		return nil, err
	}
	return &Node{site: s, config: cfg}, nil
}

// Destination is the Node's own. Its Base32 is the address that others use.
func (n *Node) Destination() i2p.Destination { return n.Host().Destination() }

// Listen opens a port for the connections of others. Browsers connect to port 80; port 0 gets
// what comes to ports that are not open. With a Cluster it works once Ready has returned.
func (n *Node) Listen(port uint16) (net.Listener, error) {
	n.site.Publish()
	return n.Host().Listen(port)
}

// DialContext connects to another Destination, and fits http.Transport.DialContext. The
// address is "name:port"; the name is a b32 address, a Destination in base64, or a host name
// that Config.Names or a stock router knows. It waits for the Node's
// own tunnels: no need to call Ready before.
// See backend.Host.DialContext for its errors.
func (n *Node) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return n.Host().DialContext(ctx, network, address)
}

// ListenPacket opens a port for datagrams of one kind: see backend.Host.ListenPacket.
func (n *Node) ListenPacket(kind backend.Kind, port uint16) (net.PacketConn, error) {
	n.site.Publish()
	return n.Host().ListenPacket(kind, port)
}

// Lookup resolves a b32 address or a host name: see backend.Host.Lookup.
func (n *Node) Lookup(ctx context.Context, name string) (i2p.Destination, error) {
	return n.Host().Lookup(ctx, name)
}

// ReportHealth reports why the program cannot serve, or with nil that it can: see backend.ReportHealth.
func (n *Node) ReportHealth(err error) { n.Host().ReportHealth(err) }

// HasFailover is for backend.HasFailover.
func (n *Node) HasFailover() bool { return n.Host().HasFailover() }

// Logger is Config.Logger, or what stands for it.
func (n *Node) Logger() *slog.Logger { return n.site.Logger() }

// Ready waits until others can find the Destination: tunnels are built first, its LeaseSet is
// published, and a router has found it. Listeners work before, too. With a Cluster, whose
// balancers know all that, Ready waits for a frontend only; above routers of Onelease a Node
// without a Service that does not listen is not published, and Ready waits for tunnels, or until it
// stands by for another backend.
//
// Its error is that of ctx or of a part that failed, or net.ErrClosed after Close.
func (n *Node) Ready(ctx context.Context) error { return n.site.Ready(ctx) }

// Done is closed when a part, such as the service, ended with an error. The
// others go on: it is time to Close the Node, which returns that error.
func (n *Node) Done() <-chan struct{} { return n.site.Done() }

// Balancer is the one that leads. It is nil while none in this process does: for
// a moment with several, always with those of Config.Cluster.
func (n *Node) Balancer() *balancer.Balancer { return n.site.Balancer() }

// Host is the backend's host, to ask for its Stats; the first of Config.Backends.
func (n *Node) Host() *backend.Host { return n.site.Host() }

// Frontend is the frontend of a router, nil if there is none of that name.
func (n *Node) Frontend(name string) *frontend.Frontend { return n.site.Frontend(name) }

// Drain takes a router out of service before maintenance, or puts it back:
// newcomers go to the others from now on, and what it serves goes on until
// Policy.DrainLimit has passed. The router must be a member and not the last
// one; the error says if it is not, or which ones there are. Of routers of Onelease
// visitors notice nothing: they are answered by the others at once, and what still comes
// by this one is served for as long as it runs.
func (n *Node) Drain(name string, on bool) error { return n.site.Drain(name, on) }

// ChangeRouters adds routers and removes others by name while the Node runs. A router that is both
// removed and added is replaced. The visitors of a removed router move to the others as after a loss, so
// Drain it first.
//
// The result must be valid as Config.Routers, and of the same kind as before. Otherwise the error is
// ErrConfig and nothing changes, as it is with Balancers or a Cluster.
func (n *Node) ChangeRouters(add []Router, remove ...string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	next := n.config
	next.Routers = slices.Clone(n.site.Routers())
	for _, name := range remove {
		i := slices.IndexFunc(next.Routers, func(r Router) bool { return r.Name == name })
		if i < 0 {
			return fmt.Errorf("%w: no Router is named %q", ErrConfig, name)
		}
		next.Routers = slices.Delete(next.Routers, i, i+1)
	}
	next.Routers = append(next.Routers, add...)
	if err := next.check(); err != nil {
		return err
	}
	if was, is := n.config.spec(), next.spec(); was.OwnRouters() != is.OwnRouters() {
		return fmt.Errorf("%w: the other kind of router needs a new Node: see Config.Replaces", ErrConfig)
	}
	return n.site.SetRouters(add, remove)
}

// KillFrontend ends one frontend for good and waits until it has ended: its
// router loses the session, and its remotes go to the others.
func (n *Node) KillFrontend(name string) { n.site.KillFrontend(name) }

// Close ends all parts and returns the first error that ended one of them
// before. The backend goes first, so that what it still sends has a way out: the
// service's context ends, and it has Config.Patience to finish what is open. Then
// go the frontends, then the balancer that they report to.
func (n *Node) Close() error { return n.site.Close() }

// HandOver has another backend of the Cluster own the Destination from now on, above routers of
// Onelease. With Cluster.SAM open streams continue. Otherwise they are cut, after waiting up to 5 s for a
// moment without any. It does nothing for other Nodes, and while none can take over.
// Close does it too.
func (n *Node) HandOver() { n.site.HandOver() }

// Status returns a snapshot of all parts.
func (n *Node) Status() Status { return n.site.Status() }

// OwnRouters returns Status().Own, which is nil on stock routers.
func (n *Node) OwnRouters() *OwnStatus { return n.site.OwnRouters() }

// AddBackend starts another backend beside Config.Backends, or replaces a killed one. It fails with a
// Cluster, where each backend is a Node of its own.
func (n *Node) AddBackend(b Backend) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.site.AddBackend(b)
}

// Backend returns the host of a backend, for its Stats or to Drain it; nil if there is none of that name.
func (n *Node) Backend(name string) *backend.Host { return n.site.Backend(name) }

// KillBackend closes a backend's connections as kill -9 would, without waiting for its service.
func (n *Node) KillBackend(name string) { n.site.KillBackend(name) }

// Publishes reports whether the Node publishes its Destination, which it does until another Replaces it.
func (n *Node) Publishes(context.Context) (bool, error) { return n.site.Publishes(), nil }

// Retire leaves publishing to another program: see Predecessor. The Node keeps serving its visitors.
// Close it when they are gone, which takes about eleven minutes.
func (n *Node) Retire(_ context.Context, published time.Time) (time.Time, error) {
	return n.site.Retire(published)
}

// Run runs all parts of a Destination with its Service until ctx ends, or the
// service does. Config says which of its fields can be left out.
//
// When ctx ends, so does that of the service, which has Config.Patience to finish
// what is open; nil is returned then. Else it is the first error that ended a part.
// The errors before anything runs are ErrConfig, and those of the file system.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Service == nil && len(cfg.Backends) == 0 {
		return fmt.Errorf("%w: Service is not set: make one by backend.HTTP or backend.Listener, or Start a Node and Listen", ErrConfig)
	}
	node, err := Start(cfg)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-node.Done():
	case <-node.site.Served():
	}
	return node.Close()
}

var (
	_ backend.Node = (*Node)(nil)
	_ Predecessor  = (*Node)(nil)
)
