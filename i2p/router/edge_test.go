package router_test

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// An edgeWorld is a router behind a modelled edge, with one Destination, on a virtual clock.
type edgeWorld struct {
	*testing.T
	network *privatenet.Network
	edge    *edgetest.Edge
	router  *router.Router
	pool    *router.Pool
	dir     string
	sockets *clustertest.Sockets

	mu     sync.Mutex
	dialed []netip.AddrPort
	conn   net.Conn      // the latest connection to the edge
	gate   chan struct{} // if not nil, dials wait until it is closed
}

// holdDials delays the router's dials until release is called.
func (w *edgeWorld) holdDials() (release func()) {
	gate := make(chan struct{})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.gate = gate
	return func() { close(gate) }
}

func (w *edgeWorld) awaitGate() {
	w.mu.Lock()
	gate := w.gate
	w.mu.Unlock()
	if gate != nil {
		<-gate
	}
}

func (w *edgeWorld) Dial(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	w.awaitGate()
	conn, err := w.sockets.Dial(ctx, from, to)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dialed, w.conn = append(w.dialed, to), conn
	return conn, err
}

func (w *edgeWorld) Listen(at netip.AddrPort) (net.Listener, error) {
	w.Errorf("the router listens at %v, want no listener", at)
	return nil, net.ErrClosed
}

// runBehindEdge starts a router behind an edge, and calls test once the Destination has tunnels. It
// then checks that the router has dialed only the edge, and has saved no keys.
func runBehindEdge(t *testing.T, test func(*edgeWorld)) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // lets the connections' relay goroutines exit
		w := &edgeWorld{T: t, dir: t.TempDir(), sockets: new(clustertest.Sockets)}
		w.network = testkit.Must(privatenet.Start(t.Context(), privatenet.Config{Dir: t.TempDir(), Routers: 12, Sockets: w.sockets}))
		defer w.network.Close()
		w.edge = edgetest.Start(t, w.network, "edge")
		defer w.edge.Kill()
		w.router = testkit.Must(router.Start(t.Context(), router.Config{
			Dir: w.dir, Edge: w.edge.Dir, Network: &router.Network{ID: 99, Sockets: w}, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		}))
		defer w.router.Close()
		w.pool = w.router.NewPool(tunnel.PoolConfig{Inbound: 2, Outbound: 2})
		w.awaitService()
		test(w)

		w.router.Close()
		if want := w.edge.Config.Addresses; !slices.Equal(slices.Compact(w.dialed), want) {
			t.Errorf("the router dialed %v, want only the edge at %v", slices.Compact(w.dialed), want)
		}
		for _, file := range testkit.Must(os.ReadDir(w.dir)) {
			if name := file.Name(); name != "netdb" && name != "peers.json" && name != ramfile.KeyName {
				t.Errorf("the router saved %s, want only its caches and the key of its memory", name)
			}
		}
	})
}

// awaitService checks that the Destination has leases and can send within 30 s.
func (w *edgeWorld) awaitService() {
	w.Helper()
	testkit.Within(w, 30*time.Second, "the Destination has tunnels through the edge", func() bool {
		state, _ := w.router.Availability()
		return state == router.Availability{} && len(w.pool.Leases()) > 0 && w.pool.Outbound(0) != nil
	})
}

func (w *edgeWorld) hasProblem(kind router.ProblemKind, text string) bool {
	return slices.ContainsFunc(w.router.Status().Problems, func(p router.Problem) bool { return p.Kind == kind && strings.Contains(p.Text, text) })
}

// hops returns the public hops of all of the Destination's tunnels.
func (w *edgeWorld) hops() (all [][]i2p.Hash) {
	in, out := w.pool.Tunnels()
	for _, t := range in {
		all = append(all, t.Hops())
	}
	for _, t := range out {
		all = append(all, t.Hops())
	}
	return all
}

func TestTunnelsPassTheEdge(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runBehindEdge(t, func(w *edgeWorld) {
		edge := w.edge.Router()
		// The second iteration checks renewed tunnels and a renewed RouterInfo.
		for _, minutes := range []time.Duration{1, 16} {
			time.Sleep(minutes * time.Minute)
			checkNetDB(w.Context(), w.T, w.pool)
			for _, hops := range w.hops() {
				if len(hops) != 3 || slices.Contains(hops, edge.Hash()) {
					w.Errorf("hops = %v, want three besides the edge", hops)
				}
			}
			if transit, ours := edge.TunnelStats().Transit, len(w.hops()); transit < ours {
				w.Errorf("the edge carries %d tunnels, want at least our %d", transit, ours)
			}
		}
		s := w.router.Status()
		if s.Hash != edge.Hash() || s.Exposure != router.ExposureEdge || s.Connected != 1 || s.Transport.Connected != 1 || s.Tunnels.Transit != 0 || s.Problems != nil {
			w.Errorf("status = %+v, want the edge's hash, one session, no transit and no problem", s)
		}
	})
}

// TestIdleEdgeIsNotSuspected checks that a lack of incoming traffic is not treated as a failure,
// since a site's replies may all arrive through its other routers.
func TestIdleEdgeIsNotSuspected(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runBehindEdge(t, func(w *edgeWorld) {
		time.Sleep(time.Minute)
		_, changed := w.router.Availability()
		for range 600 {
			testkit.Check(w, w.pool.Send(i2p.Lease{Gateway: w.network.Routers()[0].Hash(), Tunnel: 1}, 0, []byte("data")))
			time.Sleep(100 * time.Millisecond)
		}
		select {
		case <-changed:
			w.Error("availability changed during a minute of one-way traffic, want no change")
		default:
		}
	})
}

func TestEdgeRefusesBuilds(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runBehindEdge(t, func(w *edgeWorld) {
		fastPeers := len(w.router.FastTier())
		w.edge.Kill()
		w.edge.Config.Share = -1
		w.edge.Start()
		time.Sleep(time.Minute)
		if !w.hasProblem(router.ProblemEdgeSettings, "notransit = false") || len(w.router.FastTier()) < fastPeers {
			w.Errorf("problems = %v with %d of %d fast peers, want the setting named and no peer blamed", w.router.Status().Problems, len(w.router.FastTier()), fastPeers)
		}
		w.edge.Kill()
		w.edge.Config.Share = 0
		w.edge.Start()
		w.awaitService()
	})
}

func TestEdgeBandwidthIsRespected(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runBehindEdge(t, func(w *edgeWorld) {
		conf := filepath.Join(w.edge.Dir, "i2pd.conf")
		for _, test := range []struct {
			setting string
			want    int
		}{{"1000", 700 << 10}, {"X", 8 << 20}, {"100000", 8 << 20}} {
			testkit.WriteFile(w, conf, "bandwidth = "+test.setting+"\n", 0o644)
			time.Sleep(11 * time.Second)
			send, _ := w.pool.Capacity()
			if shown := w.router.Status().Bandwidth; send != test.want || shown != test.want {
				w.Errorf("with bandwidth = %s, the capacity is %d and the status shows %d, want %d", test.setting, send, shown, test.want)
			}
		}
	})
}

// TestEdgeBecomesFloodfill checks that the router does not reconnect to an edge that restarts with
// a setting that would expose the router.
func TestEdgeBecomesFloodfill(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runBehindEdge(t, func(w *edgeWorld) {
		w.edge.Kill()
		w.edge.Config.Network.Floodfill = true
		w.edge.Start()
		time.Sleep(time.Minute)
		if s := w.router.Status(); s.Transport.Connected != 1 || s.Connected != 0 || !w.hasProblem(router.ProblemEdge, "floodfill = false") {
			w.Errorf("status = %+v, want no second session, and the setting named", s)
		}
	})
}

func TestTunnelsAvoidOtherEdges(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runBehindEdge(t, func(w *edgeWorld) {
		sibling := w.hops()[0][1]
		w.pool.Direct(false, []i2p.Hash{sibling})
		for range 11 {
			for _, hops := range append(w.hops(), w.router.ExploratoryHops()...) {
				if slices.Contains(hops, sibling) {
					w.Fatalf("hops = %v, want none through the other edge %v", hops, sibling)
				}
			}
			time.Sleep(time.Minute)
		}
		w.awaitService()
	})
}

// TestEdgeIsNoHop checks that a balancer cannot place the edge among the public hops.
func TestEdgeIsNoHop(t *testing.T) {
	runBehindEdge(t, func(w *edgeWorld) {
		peers := w.router.FastTier()
		if err := w.pool.BuildThrough(w.Context(), []i2p.Hash{peers[0], w.router.Hash()}, false); err == nil {
			w.Error("BuildThrough the edge succeeded, want an error")
		}
		testkit.Check(w, w.pool.BuildThrough(w.Context(), peers[:2], true))
		if _, _, err := w.pool.Build(w.Context(), []tunnel.Hop{}, true); err == nil {
			w.Error("Build without hops succeeded, want an error")
		}
	})
}

func TestSettingsThatConflictWithAnEdge(t *testing.T) {
	dir, at := edgetest.WriteDir(t, nil), []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:9")}
	testkit.Check(t, router.Config{Edge: dir}.CheckEdge())
	for _, test := range []struct {
		config router.Config
		want   string
	}{
		{router.Config{Edge: dir, Addresses: at}, "never listens"},
		{router.Config{Edge: dir, Listen: at}, "never listens"},
		{router.Config{Edge: dir, AutoAddress: true}, "never listens"},
		{router.Config{Edge: dir, SSU2: router.SSU2Outbound}, "SSU2"},
		{router.Config{Edge: dir, Share: 50}, "no transit"},
		{router.Config{Edge: dir, Network: &router.Network{ID: 99}}, "netid"},
		{router.Config{Edge: dir, Network: &router.Network{ID: 99, Floodfill: true}}, "floodfill"},
		{router.Config{EdgeAddress: at[0]}, "without an edge"},
	} {
		test.config.Dir = t.TempDir()
		if _, err := router.Start(t.Context(), test.config); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("Start(%+v) = %v, want an error with %q", test.config, err, test.want)
		}
	}
}
