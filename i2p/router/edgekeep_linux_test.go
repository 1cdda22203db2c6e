package router_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A keptSite is a Destination whose first leases a visitor knows.
type keptSite struct {
	*edgeWorld
	config   tunnel.PoolConfig
	leases   []i2p.Lease
	visitor  *router.Pool
	received atomic.Int32
}

func runKeptSite(t *testing.T, test func(*keptSite)) {
	runBehindEdge(t, func(w *edgeWorld) {
		s := &keptSite{edgeWorld: w, visitor: w.network.Routers()[0].NewPool(tunnel.PoolConfig{Inbound: 1, Outbound: 1})}
		s.config = tunnel.PoolConfig{
			Key: [32]byte{1}, Destination: i2p.Hash{1}, Inbound: 2, Outbound: 2,
			Receive: func(*tunnel.Inbound, i2np.Message) { s.received.Add(1) },
		}
		s.reopen()
		time.Sleep(40 * time.Second)
		w.awaitService()
		s.leases = w.pool.Leases()
		test(s)
	})
}

func (s *keptSite) reopen() {
	s.pool.Close()
	s.pool = s.router.NewPool(s.config)
}

func (s *keptSite) startRouter() {
	s.router = testkit.Must(router.Start(s.Context(), router.Config{
		Dir: s.dir, Edge: s.edge.Dir, Network: &router.Network{ID: 99, Sockets: s.edgeWorld}, Log: slog.New(slog.NewTextHandler(s.Output(), nil)),
	}))
	time.Sleep(time.Second)
}

// visit sends a message to each of the first leases.
func (s *keptSite) visit() {
	s.received.Store(0)
	for _, lease := range s.leases {
		testkit.Check(s, s.visitor.Send(lease, 0, []byte("a visitor's message")))
	}
	time.Sleep(time.Second)
}

// expect checks whether the last visit has arrived, and whether the first leases are listed.
func (s *keptSite) expect(arrived, listed bool) {
	s.Helper()
	time.Sleep(time.Millisecond)
	if got := int(s.received.Load()); (got == len(s.leases)) != arrived {
		s.Errorf("%d of %d messages arrived, want all: %v", got, len(s.leases), arrived)
	}
	for _, lease := range s.leases {
		if got := slices.ContainsFunc(s.pool.Leases(), lease.SameTunnel); got != listed {
			s.Errorf("lease %d is listed: %v, want %v", lease.Tunnel, got, listed)
		}
	}
}

func TestRestartKeepsTunnels(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runKeptSite(t, func(s *keptSite) {
		identity := s.router.EdgeIdentity()
		for range 3 {
			s.router.Close()
			time.Sleep(5 * time.Second)
			s.startRouter()
			s.visit() // before the Destination has returned
			s.reopen()
			if s.router.EdgeIdentity() != identity || s.pool.Outbound(0) == nil {
				s.Error("the restarted router has another identity, or cannot send immediately")
			}
			s.expect(true, true)
		}
	})
}

func TestColdStarts(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, event := range map[string]func(*keptSite){
		"edge restarted": func(s *keptSite) {
			s.edge.Kill()
			s.edge.Start()
		},
		"expired":     func(*keptSite) { time.Sleep(i2p.MaxLeaseSetLife + time.Second) },
		"damaged key": func(s *keptSite) { testkit.Check(s, os.Truncate(filepath.Join(s.dir, ramfile.KeyName), 5)) },
	} {
		t.Run(name, func(t *testing.T) {
			runKeptSite(t, func(s *keptSite) {
				identity := s.router.EdgeIdentity()
				s.router.Close()
				event(s)
				s.startRouter()
				s.reopen()
				s.expect(false, false)
				s.awaitService()
				if s.router.EdgeIdentity() == identity {
					s.Error("the identity was used again, want a new one")
				}
			})
		})
	}
}

func TestChangedPoolKeepsLeases(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, test := range []struct {
		name             string
		change           func(*tunnel.PoolConfig)
		receives, listed bool
	}{
		{"quantity", func(c *tunnel.PoolConfig) { c.Outbound = 3 }, true, true},
		{"length", func(c *tunnel.PoolConfig) { c.InboundLength = 2 }, true, false},
		{"key", func(c *tunnel.PoolConfig) { c.Key[0]++ }, true, false},
		{"another Destination", func(c *tunnel.PoolConfig) { c.Destination[0]++ }, false, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			runKeptSite(t, func(s *keptSite) {
				test.change(&s.config)
				s.reopen()
				time.Sleep(30 * time.Second)
				s.visit()
				s.expect(test.receives, test.listed)
			})
		})
	}
}
