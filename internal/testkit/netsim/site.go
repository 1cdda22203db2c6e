package netsim

import (
	"crypto/sha256"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/protocol/mimic"
	"github.com/onelease/onelease/internal/testkit"
)

// A Site is a Destination with default tunnel settings, published by a real endpoint.Publisher.
type Site struct {
	Keys      *i2p.Keys
	Publisher *endpoint.Publisher
	// Pools has one pool for each router.
	Pools []*router.Pool

	n        *Network
	endpoint *endpoint.Endpoint
	links    []*endpoint.Link // nil for a router that is detached
	schedule uint64
	probes   atomic.Int32 // number of probes received
}

// NewSite starts a site on the given routers. It runs until the test ends.
func (n *Network) NewSite(routers ...*router.Router) *Site {
	log := slog.New(slog.DiscardHandler)
	s := &Site{n: n, Keys: testkit.Must(i2p.GenerateKeys())}
	e := endpoint.New(endpoint.Config{Sessions: testkit.Must(ratchet.New(ratchet.Config{})), Log: log})
	s.Publisher = endpoint.NewPublisher(endpoint.PublisherConfig{Keys: s.Keys, Endpoint: e, Log: log})
	s.endpoint, s.Pools, s.links = e, make([]*router.Pool, len(routers)), make([]*endpoint.Link, len(routers))
	if len(routers) > 1 {
		s.schedule = rand.Uint64() | 1
	}
	for i, r := range routers {
		s.connect(i, r)
	}
	go s.Publisher.Run(n.t.Context())
	return s
}

func (s *Site) connect(i int, r *router.Router) {
	var pool *router.Pool
	var link *endpoint.Link
	connected := make(chan struct{})
	pool = r.NewPool(router.PoolConfig{
		Listed: mimic.Share(mimic.Tunnels, i, len(s.Pools)), Rhythm: s.schedule,
		Key: sha256.Sum256(append(s.Keys.Destination.Bytes(), byte(i))),
		Receive: func(_ *tunnel.Inbound, m i2np.Message) {
			if m.Type == i2np.TypeData {
				s.probes.Add(1)
			}
		},
		Changed: func(leases []i2p.Lease) {
			<-connected
			s.Publisher.Report(link, leases, pool.PublishLeaseSet)
		},
	})
	link = s.endpoint.Connect("", pool)
	close(connected)
	s.Pools[i], s.links[i] = pool, link
}

// Detach removes the site's i-th router, which has been closed. The others take over its share.
func (s *Site) Detach(i int) {
	if err := s.Publisher.Forget(s.links[i]); err != nil {
		s.n.t.Error(err)
	}
	s.links[i].Close()
	s.links[i] = nil
	s.rebalanceLeases()
}

// Attach replaces the site's detached i-th router with r.
func (s *Site) Attach(i int, r *router.Router) {
	s.connect(i, r)
	s.rebalanceLeases()
}

func (s *Site) rebalanceLeases() {
	var attached []*router.Pool
	for i, pool := range s.Pools {
		if s.links[i] != nil {
			attached = append(attached, pool)
		}
	}
	for i, pool := range attached {
		pool.List(mimic.Share(mimic.Tunnels, i, len(attached)))
	}
}

// A Visit is the result of a new visitor's attempt to reach the site from a stock router.
type Visit struct {
	// Leases is the number of unexpired leases in the LeaseSet, or 0 if none was found. Live is how
	// many of them delivered a message to the site.
	Leases, Live int
	// CanReply reports whether the site had an outbound tunnel.
	CanReply bool
}

// Served reports whether the visitor could reach the site and receive a reply.
func (v Visit) Served() bool { return v.Live > 0 && v.CanReply }

// VisitDuration is how long Site.Visit takes.
const VisitDuration = 3 * time.Second

// Visit looks up the site and sends a message to each lease. Calls must not overlap.
func (s *Site) Visit() (v Visit) {
	s.probes.Store(0)
	if ls := s.n.Lookup(s.Keys.Destination.Hash()); ls != nil {
		s.n.mu.Lock()
		for _, lease := range ls.Leases {
			if time.Now().Before(lease.End) {
				v.Leases++
				s.n.sendLocked(i2p.Hash{}, lease.Gateway, tunnel.GatewayMessage(lease.Tunnel, i2np.New(i2np.TypeData, make([]byte, 4))), 0)
			}
		}
		s.n.mu.Unlock()
	}
	time.Sleep(VisitDuration)
	v.Live = int(s.probes.Load())
	for _, pool := range s.Pools {
		_, out := pool.Tunnels()
		v.CanReply = v.CanReply || len(out) > 0
	}
	return v
}
