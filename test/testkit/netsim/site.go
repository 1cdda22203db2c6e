package netsim

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/owner"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/driver"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/mimic"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/testkit"
)

// A Site is a Destination with default settings. It has a real balancer, owner and frontends,
// assembled as in "onelease up", but no streams. Its only service answers each message of a Visitor.
type Site struct {
	Keys     *i2p.Keys
	Balancer *balancer.Balancer
	// Drivers has the frontend of each router.
	Drivers []*driver.Driver
	// ClockOffset is the error of the clock of the next balancer that starts.
	ClockOffset time.Duration

	private      *blind.Site // nil for a public site
	n            *Network
	log          *slog.Logger
	store        balancer.Store
	endpoint     *endpoint.Endpoint
	owner        *owner.Owner
	stops        []func()
	stopBalancer func()
	replies      chan *controlpb.RouterReply // to the requests of Tunnels
}

// NewSite starts a site on the given routers, with the keys that NewKeys returns. It runs until the test ends.
func (n *Network) NewSite(routers ...*router.Router) *Site {
	return n.NewSiteWithKeys(n.NewKeys(), routers...)
}

// NewSiteWithKeys is like NewSite with the given keys.
func (n *Network) NewSiteWithKeys(keys *i2p.Keys, routers ...*router.Router) *Site {
	s := n.newSite(keys, routers)
	s.StartBalancer()
	return s
}

func (n *Network) newSite(keys *i2p.Keys, routers []*router.Router) *Site {
	s := &Site{n: n, Keys: keys, log: n.log.With("site", keys.Destination.Hash()), replies: make(chan *controlpb.RouterReply, 1)}
	s.store = solo.Memory(s.Keys.Destination.Hash(), 0, 1)
	s.endpoint = endpoint.New(endpoint.Config{Sessions: testkit.Must(ratchet.New(ratchet.Config{})), Log: s.log})
	s.endpoint.Attach(newResponder(s.endpoint))
	s.owner = owner.New(owner.Config{Endpoint: s.endpoint, Publish: true, Log: s.log})
	n.t.Cleanup(s.owner.Close)
	s.Drivers, s.stops = make([]*driver.Driver, len(routers)), make([]func(), len(routers))
	for i, r := range routers {
		s.Attach(i, r)
	}
	return s
}

// StartBalancer starts a new balancer after StopBalancer. Like a new leader, it knows only the stored
// state.
func (s *Site) StartBalancer() {
	offset := s.ClockOffset
	s.Balancer = testkit.Must(balancer.New(balancer.Config{
		Keys: s.Keys, Store: s.store, OwnRouters: true, Policy: balancer.Policy{Leases: mimic.Tunnels}, Logger: s.log,
		Now: func() time.Time { return time.Now().Add(offset) },
	}))
	s.stopBalancer = s.run(s.Balancer.Run)
	keys := func([]i2p.CryptoType) ([]i2p.EncryptionKey, error) { return s.endpoint.Keys(), nil }
	leader := testkit.Must(s.Balancer.Fleet()).AttachOwner(fleet.Identity{Keys: keys}, s.owner.Handle)
	s.owner.SetLeader(func(m *controlpb.FromOwner) {
		if reply := m.GetRouter().GetReply(); reply != nil && reply.GetId() == 0 {
			s.replies <- reply
		} else {
			leader.Handle(m)
		}
	}, false)
}

// StopBalancer leaves the site without a leader.
func (s *Site) StopBalancer() {
	s.owner.SetLeader(nil, false)
	s.stopBalancer()
}

// SetDrained drains the site's i-th router and unlists its leases, or returns it to service.
func (s *Site) SetDrained(i int, drained bool) {
	if drained {
		s.owner.DrainFast(routerName(i))
	} else {
		s.owner.Drain(routerName(i), false)
	}
}

// run runs a part of the site until the test ends or stop is called.
func (s *Site) run(part func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(s.n.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := part(ctx); err != nil {
			s.n.t.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	s.n.t.Cleanup(stop)
	return stop
}

func routerName(i int) string { return fmt.Sprintf("r%02d", i) }

// Detach stops the frontend of the site's i-th router, as if the router had crashed.
func (s *Site) Detach(i int) { s.stops[i]() }

// Attach starts a frontend for r, as the site's i-th router.
func (s *Site) Attach(i int, r *router.Router) {
	f := testkit.Must(frontend.New(frontend.Config{Name: routerName(i), Router: frontend.RouterConfig{Own: &driver.Config{Embedded: r}}, Logger: s.log}))
	if s.Drivers[i] != nil {
		s.owner.RemoveFrontend(routerName(i))
	}
	s.owner.AddFrontend(routerName(i), f.Driver())
	s.Drivers[i], s.stops[i] = f.Driver(), s.run(f.Run)
}

// Tunnels returns the tunnels of the site's i-th router. Calls must not overlap.
func (s *Site) Tunnels(i int) (in, out []*controlpb.RouterReply_Tunnel) {
	s.Drivers[i].Handle(&controlpb.ToRouter{Request: &controlpb.RouterRequest{Method: controlpb.RouterRequest_METHOD_GET_TUNNEL_POOL}})
	reply := <-s.replies
	return reply.GetInbound(), reply.GetOutbound()
}

// Explain names the LeaseSet that a new visitor finds and the fate of each lease, for a failure message.
func (s *Site) Explain() string { return s.n.Explain(s.Lookup(0)) }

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

// Visit looks up the site and sends a message to each lease. Calls must not overlap with each other
// or with Attach.
func (s *Site) Visit() (v Visit) {
	for _, d := range s.Drivers {
		v.Live -= int(d.Status().In)
	}
	if ls := s.Lookup(0); ls != nil {
		s.n.mu.Lock()
		for _, lease := range ls.Leases {
			if time.Now().Before(lease.End) {
				v.Leases++
				probe := i2np.New(i2np.TypeGarlic, []byte{0, 0, 0, 1, 0})
				s.n.sendLocked(i2p.Hash{}, lease.Gateway, tunnel.GatewayMessage(lease.Tunnel, probe), 0)
			}
		}
		s.n.mu.Unlock()
	}
	time.Sleep(VisitDuration)
	for _, d := range s.Drivers {
		status := d.Status()
		v.Live, v.CanReply = v.Live+int(status.In), v.CanReply || status.Sends
	}
	v.Live = min(v.Live, v.Leases) // a floodfill's late reply arrives as a packet too
	return v
}
