package netsim

import (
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
	"github.com/onelease/onelease/internal/likeness"
)

// A Site is a Destination with default tunnel settings, published by a real endpoint.Publisher.
type Site struct {
	Keys      *i2p.Keys
	Publisher *endpoint.Publisher
	// Pools has one pool for each router.
	Pools []*router.Pool

	n      *Network
	probes atomic.Int32 // that have arrived
}

// NewSite starts a site on the given routers. It runs until the test ends.
func (n *Network) NewSite(routers ...*router.Router) *Site {
	log := slog.New(slog.DiscardHandler)
	s := &Site{n: n, Keys: must(i2p.GenerateKeys())}
	e := endpoint.New(endpoint.Config{Sessions: must(ratchet.New(ratchet.Config{})), Log: log})
	s.Publisher = endpoint.NewPublisher(endpoint.PublisherConfig{Keys: s.Keys, Endpoint: e, Log: log})
	var schedule uint64
	if len(routers) > 1 {
		schedule = rand.Uint64() | 1
	}
	for i, r := range routers {
		var pool *router.Pool
		var link *endpoint.Link
		connected := make(chan struct{})
		pool = r.NewPool(router.PoolConfig{
			Listed: likeness.Share(likeness.Tunnels, i, len(routers)), Rhythm: schedule,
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
		link = e.Connect("", pool)
		close(connected)
		s.Pools = append(s.Pools, pool)
	}
	go s.Publisher.Run(n.t.Context())
	return s
}

// A Visit is what a new visitor on a stock router finds.
type Visit struct {
	// Leases are the unexpired leases of the LeaseSet; 0 if none was found. Live are those that
	// carried a message to the site.
	Leases, Live int
	// CanReply reports whether the site had an outbound tunnel.
	CanReply bool
}

// Served reports whether the visitor could reach the site and be answered.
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
