// Package edgetest models an i2pd that serves as an edge, for tests that cannot run a real i2pd.
// The model is an Onelease router that accepts transit tunnels, with a data directory like i2pd's.
// The tests in test/oneleaserouters check the same behaviour against i2pd.
//
//	edge := edgetest.Start(t, network, "edge")
//	r, err := router.Start(ctx, router.Config{Dir: dir, Edge: edge.Dir})
package edgetest

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/test/testkit"
)

// An Edge is a model of an i2pd in a private network.
type Edge struct {
	// Dir is the edge's data directory.
	Dir string
	// While Hung is true, all of the edge's connections stall. While CutOff is true, only its
	// connections to the network stall. Both require privatenet.Config.Sockets.
	Hung, CutOff atomic.Bool
	// Config is the router's configuration. It may be changed before each call to Start.
	Config router.Config

	tb     testing.TB
	router *router.Router
}

// Start adds an edge to a network. The edge stops when the test ends.
func Start(tb testing.TB, network *privatenet.Network, name string) *Edge {
	e := &Edge{Dir: tb.TempDir(), Config: network.Config(name, router.Config{}), tb: tb}
	if sockets := e.Config.Network.Sockets; sockets != nil {
		e.Config.Network.Sockets = faultySockets{sockets, e}
	}
	for i, info := range e.Config.Network.Infos {
		testkit.WriteFile(tb, filepath.Join(e.Dir, "netDb", "r0", fmt.Sprintf("routerInfo-%d.dat", i)), info.Bytes(), 0o640)
	}
	writeKeys(tb, e.Dir)
	e.Start()
	tb.Cleanup(e.Kill)
	return e
}

// Start starts the edge again after Kill.
func (e *Edge) Start() {
	e.router = testkit.Must(router.Start(context.Background(), e.Config))
	testkit.WriteFile(e.tb, filepath.Join(e.Dir, "router.info"), e.router.Info().Bytes(), 0o640)
}

// Kill closes the edge's connections, and discards its tunnels.
func (e *Edge) Kill() {
	e.Hung.Store(false) // a stalled connection would block Close
	e.CutOff.Store(false)
	_ = e.router.Close()
}

// Router returns the running router.
func (e *Edge) Router() *router.Router { return e.router }

// WriteDir creates the data directory of an i2pd on the public network that is suitable as an edge
// but is not running, and returns its path. The i2pd's address is 127.0.0.1:9. If change is not
// nil, it is called to modify the RouterInfo before signing.
func WriteDir(tb testing.TB, change func(*i2p.RouterInfo)) string {
	keys := testkit.Must(ntcp2.GenerateKeys())
	info := i2p.RouterInfo{
		Published: time.Now(), Addresses: []i2p.RouterAddress{keys.Address(netip.MustParseAddrPort("127.0.0.1:9"))},
		Options: maps.Clone(suitableOptions),
	}
	if change != nil {
		change(&info)
	}
	signed := testkit.Must(i2p.SignRouterInfo(info, testkit.Must(i2p.GenerateRouterKeys())))
	file := testkit.TempFile(tb, "router.info", string(signed.Bytes()), 0o640)
	testkit.Check(tb, os.Chtimes(file, info.Published, info.Published))
	writeKeys(tb, filepath.Dir(file))
	return filepath.Dir(file)
}

// writeKeys writes a file of the size of i2pd's keys. Its content matters only for a firewalled edge.
func writeKeys(tb testing.TB, dir string) {
	testkit.WriteFile(tb, filepath.Join(dir, "ntcp2.keys"), make([]byte, 80), 0o640)
}

var suitableOptions = i2p.Mapping{"caps": "XR", "netId": "2", "router.version": "0.9.68"}

// faultySockets stall according to an Edge's Hung and CutOff.
type faultySockets struct {
	ntcp2.Sockets
	edge *Edge
}

func (s faultySockets) Dial(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	conn, err := s.Sockets.Dial(ctx, from, to)
	return s.wrap(conn, err)
}

func (s faultySockets) Listen(at netip.AddrPort) (net.Listener, error) {
	ln, err := s.Sockets.Listen(at)
	return faultyListener{ln, s}, err
}

func (s faultySockets) wrap(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	// Only a router behind the edge dials without an address of its own, and so connects from
	// 127.0.0.1.
	remote, _ := conn.RemoteAddr().(*net.TCPAddr)
	closed := make(chan struct{})
	return &faultyConn{conn, s.edge, remote != nil && remote.IP.Equal(net.IPv4(127, 0, 0, 1)), closed, sync.OnceFunc(func() { close(closed) })}, nil
}

type faultyListener struct {
	net.Listener
	sockets faultySockets
}

func (l faultyListener) Accept() (net.Conn, error) { return l.sockets.wrap(l.Listener.Accept()) }

type faultyConn struct {
	net.Conn
	edge     *Edge
	local    bool
	closed   chan struct{}
	markDone func()
}

// stallInterval is how often a stalled connection checks whether it may continue.
const stallInterval = 100 * time.Millisecond

// stall waits while the connection is affected by a fault. It returns an error once it is closed.
func (c *faultyConn) stall() error {
	for {
		select {
		case <-c.closed:
			return net.ErrClosed
		default:
		}
		cutOff := c.edge.CutOff.Load() && !c.local
		if !c.edge.Hung.Load() && !cutOff {
			return nil
		}
		select {
		case <-c.closed:
		case <-time.After(stallInterval):
		}
	}
}

func (c *faultyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err := c.stall(); err != nil {
		return 0, err
	}
	return n, err
}

func (c *faultyConn) Write(b []byte) (int, error) {
	if err := c.stall(); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *faultyConn) Close() error {
	c.markDone()
	if !c.edge.Hung.Load() {
		return c.Conn.Close()
	}
	go func() { // a hung process closes nothing
		for c.edge.Hung.Load() {
			time.Sleep(stallInterval)
		}
		c.Conn.Close()
	}()
	return nil
}
