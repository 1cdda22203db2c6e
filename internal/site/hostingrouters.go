package site

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/guest"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/internal/nodedir"
	"github.com/onelease/onelease/internal/pki"
	"github.com/onelease/onelease/internal/retry"
)

// hostedTunnels is how many inbound tunnels each member has of a Destination that
// asks for no number: one may fail. A remote has to do with one member only.
const hostedTunnels = 2

// A sharedRouter is a router of a Hosting.
type sharedRouter struct {
	Router

	guests *guest.Client // where its frontends run in another process; else nil

	// Of one in this process: see run.
	log    *slog.Logger
	client atomic.Pointer[i2cp.Client] // nil while the router is away
	tested quirkTest
	hybrid atomic.Pointer[hybridTest]

	load int // places of Destinations; guarded by Hosting.mu
}

// open makes the frontend of a Destination, which does nothing until Run. cfg has
// its roles and the way to its balancer, lead, in this process.
func (s *sharedRouter) open(cfg frontend.Config, lead *lead) (routerFrontend, error) {
	if s.guests == nil {
		cfg.Quirk, cfg.Hybrid = s.testQuirk, s.testHybrid
		return frontend.New(cfg)
	}
	return s.guests.NewGuest(guest.Config{
		Member: cfg.Member, Publisher: cfg.Publisher, Refused: cfg.Refused, Control: lead.take,
	}), nil
}

// away is 1 if the sharedRouter is known to be of no use now.
func (s *sharedRouter) away() int {
	if s.guests != nil {
		return count(!s.guests.Connected())
	}
	return count(s.client.Load() == nil)
}

// A place is what a Destination has at a sharedRouter.
type place struct {
	router            *sharedRouter
	member, publisher bool
}

// maxPublishers is how many routers publish a Destination: one more than must.
const maxPublishers = 2

// choose gives a Destination its places, and counts them: so many members at
// most, those that can be reached and have least to do first, and the publishers, which open no session
// until somebody is to find it. Routers that are no members publish, or members that
// this Destination has no use for. Only where there are none do its members
// publish: that costs stickiness, and they do so from the start.
func choose(sites []*sharedRouter, members int, unpublished bool) (serve, publish []*place) {
	sites = slices.Clone(sites)
	rand.Shuffle(len(sites), func(i, j int) { sites[i], sites[j] = sites[j], sites[i] })
	slices.SortStableFunc(sites, func(a, b *sharedRouter) int {
		return cmp.Or(a.away()-b.away(), count(a.Member && a.Publisher)-count(b.Member && b.Publisher), a.load-b.load)
	})
	for _, s := range sites {
		switch {
		case s.Member && len(serve) < members:
			serve = append(serve, &place{router: s, member: true})
		case s.Publisher && !unpublished && len(publish) < maxPublishers:
			publish = append(publish, &place{router: s, publisher: true})
		default:
			continue
		}
		s.load++
	}
	if len(publish) == 0 && !unpublished {
		for _, p := range serve {
			p.publisher = p.router.Publisher
		}
	}
	return serve, publish
}

var (
	_ routerFrontend = (*frontend.Frontend)(nil)
	_ routerFrontend = (*guest.Guest)(nil)
)

const (
	// leastRest and longestRest bound the wait before a router is tried again.
	leastRest   = 500 * time.Millisecond
	longestRest = 5 * time.Second
)

// run keeps a connection without a session to a router of this process until ctx
// ends: it says whether the router is there, once for all Destinations, and answers
// lookups.
func (s *sharedRouter) run(ctx context.Context) {
	for rest := leastRest; ctx.Err() == nil; rest = min(2*rest, longestRest) {
		err := i2cp.Visit(ctx, s.i2cp(), func(ctx context.Context, c *i2cp.Client) error {
			rest = leastRest
			s.log.Info("the router is there")
			defer s.startHybrid(ctx)()
			s.client.Store(c)
			defer s.client.Store(nil)
			<-ctx.Done()
			return ctx.Err()
		})
		if ctx.Err() != nil {
			return
		}
		if rest == leastRest {
			s.log.Warn("the router is lost: Destinations go on with their others", "error", err)
		}
		retry.Sleep(ctx, rest/2+rand.N(rest))
	}
}

// A quirkTest is what was found out of a router whose version does not tell how it reads
// i2cp.dontPublishLeaseSet, once for all Destinations.
type quirkTest struct {
	one    chan struct{} // has a place for the one that tests
	router i2cp.Router
	quirk  frontend.Quirk // empty before the first test
}

func newQuirkTest() quirkTest { return quirkTest{one: make(chan struct{}, 1)} }

// testQuirk is for the frontends of such a router. It is tested anew when it is another version.
func (s *sharedRouter) testQuirk(ctx context.Context) frontend.Quirk {
	select {
	case s.tested.one <- struct{}{}:
		defer func() { <-s.tested.one }()
	case <-ctx.Done():
		return frontend.Auto
	}
	router := s.tested.router
	if c := s.client.Load(); c != nil {
		router, _ = c.Router()
	}
	if s.tested.quirk == "" || s.tested.router != router {
		quirk := frontend.FindQuirk(ctx, s.Router.frontend().Router, nil, s.log)
		if quirk == frontend.Auto {
			return quirk // ctx ended
		}
		s.tested.quirk, s.tested.router = quirk, router
	}
	return s.tested.quirk
}

// A hybridTest is whether a router reads encryption types 5 to 7, found out once for all
// Destinations, and anew when it was away.
type hybridTest struct {
	done  chan struct{}
	reads bool // once done is closed
}

func newHybridTest() *hybridTest { return &hybridTest{done: make(chan struct{})} }

// startHybrid begins the test, which ends with ctx, and returns what waits for its end.
func (s *sharedRouter) startHybrid(ctx context.Context) (end func()) {
	t := s.hybrid.Load()
	go func() {
		defer close(t.done)
		if !s.Embedded {
			t.reads = s.Router.frontend().Router.HybridTest(s.log)(ctx)
		}
	}()
	return func() {
		s.hybrid.Store(newHybridTest())
		<-t.done
	}
}

// testHybrid is for the frontends of the router.
func (s *sharedRouter) testHybrid(ctx context.Context) bool {
	t := s.hybrid.Load()
	select {
	case <-t.done:
		return t.reads
	case <-ctx.Done():
		return false
	}
}

// i2cp is how to reach the router.
func (s *sharedRouter) i2cp() i2cp.Config {
	return i2cp.Config{Addr: s.Addr, Dial: s.Dial, TLS: s.TLS, User: s.User, Password: s.Password}
}

// A RemoteFrontend is a frontend process that takes guests ("onelease frontend --guests"):
// there it runs a frontend for each Destination of a Hosting. Keys, balancers and streams
// stay here. While it is away its router is lost to them, and it comes back by itself.
type RemoteFrontend struct {
	// Name is the frontend's, as in its certificate.
	Name string
	// Addr is the host:port of its --guests.
	Addr string
	// Dial, if set, connects in place of TCP to Addr.
	Dial func(ctx context.Context) (net.Conn, error)
	// TLS is used above the connection, with a client certificate; it must make sure that
	// the other end is that frontend. If it is nil, HostingConfig.Dir has what it takes;
	// without that too, Dial must be set, and what it returns be secured already.
	TLS *tls.Config
	// Member and Publisher are what the router is used as. It must be that for its
	// frontend's own Destination too.
	Member, Publisher bool
}

// routersOf has what is said of both.
func routersOf(frontends []RemoteFrontend) (routers []Router) {
	for _, f := range frontends {
		routers = append(routers, Router{Name: f.Name, Addr: f.Addr, Member: f.Member, Publisher: f.Publisher})
	}
	return routers
}

func (c HostingConfig) checkFrontends() error {
	if c.Dir != "" && len(c.Frontends) == 0 {
		return fmt.Errorf("%w: Dir without Frontends: it is for connecting to them; nothing else is kept", ErrConfig)
	}
	for _, f := range c.Frontends {
		switch {
		case f.Addr == "" && f.Dial == nil:
			return fmt.Errorf("%w: Frontend %q has no Addr: give the host:port of its --guests", ErrConfig, f.Name)
		case f.TLS == nil && c.Dir == "" && f.Dial == nil:
			return fmt.Errorf("%w: Frontend %q has no TLS, and Dir is not set: name the directory of a guest that joined the cluster", ErrConfig, f.Name)
		}
	}
	return nil
}

// connect begins to connect to the Frontends.
func (h *Hosting) connect() error {
	h.conns.init()
	creds, err := h.cfg.credentials()
	if err != nil {
		return err
	}
	for i, router := range routersOf(h.cfg.Frontends) {
		f := h.cfg.Frontends[i]
		cfg := guest.ClientConfig{Name: f.Name, Dial: f.Dial, TLS: f.TLS, Logger: h.cfg.Logger}
		if cfg.Dial == nil {
			cfg.Dial = func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "tcp", f.Addr) }
		}
		if cfg.TLS == nil && creds != nil {
			cfg.TLS = pki.ClientTLS(creds, pki.Frontend, f.Name)
		}
		client, err := guest.NewClient(cfg)
		if err != nil {
			h.conns.end()
			return fmt.Errorf("%w: Frontend %q: %w", ErrConfig, f.Name, err)
		}
		h.routers = append(h.routers, &sharedRouter{Router: router, guests: client})
		h.conns.Go(func() { client.Run(h.conns.ctx) })
	}
	return nil
}

// credentials are those in Dir, nil without one.
func (c HostingConfig) credentials() (*pki.Reloader, error) {
	if c.Dir == "" {
		return nil, nil
	}
	info, err := nodedir.Read(c.Dir)
	if err != nil {
		return nil, fmt.Errorf("%w: Dir: %w", ErrConfig, err)
	}
	if info.Role != string(pki.Guest) && info.Role != string(pki.Backend) { // earlier versions had no guests
		return nil, fmt.Errorf("%w: Dir %s is the directory of a %s: make a guest's with onelease cluster invite --role guest", ErrConfig, c.Dir, info.Role)
	}
	creds, err := pki.NewReloader(c.Dir)
	if err != nil {
		return nil, fmt.Errorf("%w: Dir: %w", ErrConfig, err)
	}
	return creds, nil
}
