package clustertest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/accept"
	"github.com/onelease/onelease/internal/memconn"
)

// A Network is a private I2P network of Onelease routers, connected in memory.
type Network struct {
	*privatenet.Network
	t      testing.TB
	joined atomic.Int32
}

// NewNetwork starts a network that runs until the test ends.
func NewNetwork(t testing.TB) *Network { return newNetwork(t, new(Sockets)) }

// NewLoopbackNetwork is like NewNetwork, but uses real sockets. Other processes can join the
// network with the returned file.
func NewLoopbackNetwork(t testing.TB) (n *Network, file string) {
	n, file = newNetwork(t, nil), filepath.Join(t.TempDir(), "network.toml")
	Check(n.WriteFile(file))
	return n, file
}

func newNetwork(t testing.TB, sockets ntcp2.Sockets) *Network {
	n := &Network{t: t}
	n.Network = Must(privatenet.Start(context.Background(), privatenet.Config{Dir: t.TempDir(), Routers: 14, Sockets: sockets}))
	t.Cleanup(func() { n.Close() })
	return n
}

func (n *Network) config() router.Config {
	return n.Config(fmt.Sprint("joined-", n.joined.Add(1)), router.Config{Share: -1})
}

// A Router is the in-process equivalent of "onelease router". It records what its clients send.
type Router struct {
	*router.Router
	// Kill stops the router abruptly.
	Kill func()

	ln *memconn.Listener
	records
}

// NewRouter adds a router that carries no tunnels for others.
func (n *Network) NewRouter() *Router { return n.startRouter(n.config()) }

// NewLimitedRouter is like NewRouter, but limits the bandwidth, in bytes per second.
func (n *Network) NewLimitedRouter(bandwidth int) *Router {
	config := n.config()
	config.Bandwidth = bandwidth
	return n.startRouter(config)
}

func (n *Network) startRouter(config router.Config) *Router {
	ctx, cancel := context.WithCancel(context.Background())
	r := &Router{Router: Must(router.Start(context.Background(), config)), ln: memconn.Listen("router")}
	r.seen, r.replies = map[string]bool{}, map[uint32]string{}
	var serving sync.WaitGroup
	serving.Go(func() { _ = link.Serve(ctx, r.ln, r.Router, Quiet) })
	r.Kill = sync.OnceFunc(func() {
		cancel()
		serving.Wait()
		r.Close()
	})
	n.t.Cleanup(r.Kill)
	return r
}

// Dial connects a client.
func (r *Router) Dial(ctx context.Context) (net.Conn, error) {
	conn, err := r.ln.Dial(ctx)
	if err != nil {
		return nil, err
	}
	return &tap{Conn: conn, records: &r.records}, nil
}

// AccessFile serves the router on a unix socket for other processes, and returns the path of its
// access file.
func (r *Router) AccessFile(t testing.TB) string {
	dir := t.TempDir()
	file := filepath.Join(dir, "router.access")
	ln := Must(Must(link.KeepAccess(file, link.Unix+filepath.Join(dir, "s"))).Listen())
	go accept.Each(t.Context(), ln, "accept clients", func(ctx context.Context, conn net.Conn) {
		if r.ln.Hand(ctx, &tap{Conn: conn, records: &r.records}) != nil {
			conn.Close()
		}
	})
	return file
}

// Seize takes over the most recently opened session from its client. It returns the session's
// tunnels once there is an inbound tunnel and at least the given number of outbound tunnels.
func (r *Router) Seize(t testing.TB, outbound int) (in, out []link.Tunnel) {
	t.Helper()
	q := r.session()
	conn := link.NewConn(Must(r.ln.Dial(t.Context())))
	defer conn.Close()
	s := Must(conn.Open(t.Context(), link.Config{
		Key:     [32]byte(q.Key),
		Program: q.Program,
		Tunnels: q.Tunnels,
		Fence:   append(slices.Clone(q.Fence), 1),
	}))
	Await(t, "the session's inbound and outbound tunnels", func() bool {
		in, out, _ = s.Tunnels(t.Context())
		return len(in) > 0 && len(out) >= outbound
	})
	return in, out
}

// Lookup returns the Destination's LeaseSet from the netDB, or nil.
func (n *Network) Lookup(destination i2p.Hash) *i2p.LeaseSet2 {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	pool := n.Routers()[1].NewPool(tunnel.PoolConfig{Inbound: 1, Outbound: 1, InboundLength: 1, OutboundLength: 1})
	defer pool.Close()
	ls, _ := pool.FindLeaseSet(ctx, destination)
	return ls
}

// NewHosting returns a Hosting for visitors that runs on a new router.
func (n *Network) NewHosting() *onelease.Hosting {
	routers := []onelease.Router{{Name: "visitors", Own: &onelease.OwnRouter{Dial: n.NewRouter().ln.Dial, Length: 1}}}
	h := Must(onelease.NewHosting(onelease.HostingConfig{Routers: routers, Logger: Quiet}))
	n.t.Cleanup(func() { h.Close() })
	return h
}

// Get fetches the front page of a site on a new stream.
func Get(from backend.Node, site i2p.Destination, timeout time.Duration) (string, error) {
	return GetByName(from, site.Base32(), timeout)
}

// GetByName is like Get for any name that DialContext accepts.
func GetByName(from backend.Node, name string, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := from.DialContext(ctx, "i2p", name+":80")
	if err != nil {
		return "", err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	conn.SetDeadline(deadline)
	fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", name)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

// Page returns a service that responds to every request with the given text.
func Page(text string) backend.Service {
	return backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) }))
}
