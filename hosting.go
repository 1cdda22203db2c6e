package onelease

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/guest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/internal/nodedir"
	"github.com/onelease/onelease/internal/pki"
	"github.com/onelease/onelease/internal/retry"
)

// Errors of a Hosting that callers can tell apart, besides ErrConfig and
// net.ErrClosed.
var (
	// ErrHosted says that a Destination is hosted already.
	ErrHosted = errors.New("the Destination is in use")
	// ErrQuota says that an owner, or the Hosting, has as many Destinations as it may.
	ErrQuota = errors.New("too many Destinations")
	// ErrOption says that a router would not take an I2CP option; the message
	// names it.
	ErrOption = errors.New("I2CP option")
	// ErrRefused says that all routers refuse a Destination.
	ErrRefused = errors.New("the routers refuse the Destination")
)

// A HostingConfig says where Destinations that come and go are hosted.
type HostingConfig struct {
	// Routers are those to use, as in Config: at least one member and one publisher,
	// or one that is both. None is a Refuge. Their Dir is not used. Or all are processes of
	// "onelease router": each has Own.Dial.
	Routers []Router
	// Frontends are those of a cluster that run elsewhere, beside their routers, and take
	// guests: to use in place of Routers, or with them.
	Frontends []RemoteFrontend
	// Dir is the directory of a guest of that cluster, which "onelease cluster join" made:
	// its certificate is shown to Frontends that have no TLS of their own.
	Dir string
	// Members is how many routers serve each Destination, 2 if 0, or as many as
	// there are. With more Routers the Destinations are spread over them.
	Members int
	// Policy is that of each Destination's balancer. Its Tunnels are 2 if 0, for
	// each member, where Opening.Options say nothing.
	Policy balancer.Policy
	// AllowShorterTunnels is as in Config. It also confirms an outbound.length below inbound.length,
	// and a negative lengthVariance, in Opening.Options.
	AllowShorterTunnels bool
	// Near has the Destinations hand over what they send each other within the process,
	// as a router does for its own. No loss of a router then stops that; through the
	// network it stands still for two minutes, since both ends lose the same router.
	Near bool
	// Max is how many Destinations there may be, 1000 if 0; MaxPerOwner how many of
	// one Opening.Owner, as many if 0.
	Max, MaxPerOwner int
	// Logger is as in Config. Destinations appear at debug level only.
	Logger *slog.Logger
}

// A Hosting has many Destinations that come and go on the same routers. Their
// keys are held in memory only, and nothing about them is kept. Its methods may be
// called by many goroutines.
type Hosting struct {
	warnShorter sync.Once

	cfg   HostingConfig
	log   *slog.Logger
	began time.Time
	ctx   context.Context // ends with Close
	stop  context.CancelFunc

	mu     sync.Mutex
	sites  []*site
	hosted map[i2p.Hash]*Hosted // those that open or close too
	owners map[string]int       // of hosted
	past   past

	neighbors backend.Neighbors
	visitor   *Hosted    // looks up others on Onelease routers, else nil
	drops     dropTotals // on Onelease routers
	lines     part       // to routers and Frontends; they end last
}

// An Opening is a Destination to be hosted.
type Opening struct {
	// Keys are its keys; new ones if nil. They may be offline-signed where the
	// routers take that: Java I2P does, i2pd does not.
	Keys *i2p.Keys
	// Fresh says that Keys were made just now, so that nobody can know a LeaseSet of
	// theirs.
	Fresh bool
	// Owner is whose quota it counts for.
	Owner string
	// Options are I2CP options for the routers' sessions, "inbound.quantity" and so
	// on. Those for a client library, and those that Onelease sets itself, are left
	// out; "i2cp.dontPublishLeaseSet" is heeded and overrides Publish.
	Options i2p.Mapping
	// Publish has the LeaseSet in the netDB from the start; else from when
	// Hosted.Publish is called. A Destination that only begins streams needs none.
	Publish bool
	// Backend has what the Host is to be made of besides what the Hosting sets:
	// streams' limits and times.
	Backend backend.Config
}

// NewHosting returns a Hosting without Destinations. The error is ErrConfig.
func NewHosting(cfg HostingConfig) (*Hosting, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	cfg.Logger, cfg.Max = newLog(cfg.Logger, new(atomic.Bool)), cmp.Or(cfg.Max, 1000)
	cfg.MaxPerOwner, cfg.Members = cmp.Or(cfg.MaxPerOwner, cfg.Max), cmp.Or(cfg.Members, 2)
	h := &Hosting{
		cfg: cfg, log: cfg.Logger.With("part", "hosting"), began: time.Now(),
		neighbors: backend.Neighbors{Apart: !cfg.Near},
		hosted:    map[i2p.Hash]*Hosted{}, owners: map[string]int{}, past: past{},
	}
	h.ctx, h.stop = context.WithCancel(context.Background())
	if err := h.connect(); err != nil {
		return nil, err
	}
	if cfg.ownRouters() {
		h.shareOwnRouters()
		if err := h.openVisitor(); err != nil {
			return nil, errors.Join(err, h.Close())
		}
		return h, nil
	}
	for _, r := range cfg.Routers {
		s := &site{Router: r, log: h.log.With("router", r.Name), tested: newQuirkTest()}
		s.hybrid.Store(newHybridTest())
		h.sites = append(h.sites, s)
		h.lines.Go(func() { s.run(h.lines.ctx) })
	}
	return h, nil
}

func (c HostingConfig) check() error {
	if c.ownRouters() {
		return c.checkOwnRouters()
	}
	members, publishers, err := checkRouters(slices.Concat(c.Routers, routersOf(c.Frontends)), c.Policy)
	if err != nil {
		return err
	}
	switch err := c.checkFrontends(); {
	case err != nil:
		return err
	case slices.ContainsFunc(c.Routers, func(r Router) bool { return r.Refuge }):
		return fmt.Errorf("%w: a Router is a Refuge: a Hosting has no use for one", ErrConfig)
	case members == 0:
		return fmt.Errorf("%w: no Router is a Member: nothing would serve", ErrConfig)
	case publishers == 0:
		return fmt.Errorf("%w: no Router is a Publisher: nobody would find the Destinations", ErrConfig)
	case c.Max < 0 || c.MaxPerOwner < 0 || c.Members < 0:
		return fmt.Errorf("%w: Max, MaxPerOwner or Members is negative: leave it 0 for its default", ErrConfig)
	}
	return nil
}

// Open hosts a Destination, and returns when a first router is ready for it, or
// with the error of ctx. The others are ErrHosted, ErrQuota, ErrOption, ErrRefused,
// ErrConfig for an Opening.Backend that cannot work, i2p.ErrUnsupported for keys
// that cannot sign, and net.ErrClosed.
func (h *Hosting) Open(ctx context.Context, o Opening) (*Hosted, error) {
	d, err := h.newHosted(o)
	if err != nil {
		return nil, err
	}
	if err := h.claim(d); err != nil {
		return nil, err
	}
	if err = d.start(o); err == nil {
		err = d.awaitReady(ctx)
	}
	if err != nil {
		d.Close()
		return nil, fmt.Errorf("host a Destination: %w", err)
	}
	return d, nil
}

// claim has d's Destination and places for d alone, until forget.
func (h *Hosting) claim(d *Hosted) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch owned := h.owners[d.owner]; {
	case h.ctx.Err() != nil:
		return net.ErrClosed
	case h.hosted[d.hash] != nil:
		return ErrHosted
	case len(h.hosted) >= h.cfg.Max:
		return fmt.Errorf("%w: %d are open, the most there can be", ErrQuota, len(h.hosted))
	case owned >= h.cfg.MaxPerOwner:
		return fmt.Errorf("%w: %d are open, the most that one user can have", ErrQuota, owned)
	}
	h.hosted[d.hash] = d
	h.owners[d.owner]++
	d.published = h.past.last(d.hash)
	d.members, d.publishers = choose(h.sites, h.cfg.Members, d.unpublished)
	return nil
}

// forget takes d, which has ended, off the books.
func (h *Hosting) forget(d *Hosted, published uint32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hosted[d.hash] != d { // the visitor's
		return
	}
	delete(h.hosted, d.hash)
	if h.owners[d.owner]--; h.owners[d.owner] == 0 {
		delete(h.owners, d.owner)
	}
	h.past.note(d.hash, published, time.Now())
	for _, p := range slices.Concat(d.members, d.publishers) {
		p.site.load--
	}
}

// Close ends all Destinations, and waits until they have. Then Open fails with
// net.ErrClosed.
func (h *Hosting) Close() error {
	h.mu.Lock()
	h.stop()
	all := slices.Collect(maps.Values(h.hosted))
	h.mu.Unlock()
	var group sync.WaitGroup
	for _, d := range all {
		group.Go(func() { d.Close() })
	}
	group.Wait()
	if h.visitor != nil {
		h.visitor.Close()
	}
	for _, r := range h.cfg.Routers {
		if r.Own != nil && r.Own.shared != nil {
			r.Own.shared.Close()
		}
	}
	h.lines.end()
	return nil
}

// hostedTunnels is how many inbound tunnels each member has of a Destination that
// asks for no number: one may fail. A remote has to do with one member only.
const hostedTunnels = 2

// A site is a router of a Hosting.
type site struct {
	Router

	guests *guest.Client // where its frontends run in another process; else nil

	// Of one in this process: see run.
	log    *slog.Logger
	client atomic.Pointer[i2cp.Client] // nil while the router is away
	tested quirkTest
	hybrid atomic.Pointer[hybridTest]

	load int // places of Destinations; guarded by Hosting.mu
}

// An outpost is a router's frontend for one Destination.
type outpost interface {
	// Run serves until ctx ends.
	Run(ctx context.Context) error
	// DialSAM attaches a backend.
	DialSAM(ctx context.Context) (net.Conn, error)
	// Status is a snapshot.
	Status() frontend.Status
}

// open makes the frontend of a Destination, which does nothing until Run. cfg has
// its roles and the way to its balancer, lead, in this process.
func (s *site) open(cfg frontend.Config, lead *lead) (outpost, error) {
	if s.guests == nil {
		cfg.Quirk, cfg.Hybrid = s.testQuirk, s.testHybrid
		return frontend.New(cfg)
	}
	return s.guests.NewGuest(guest.Config{
		Member: cfg.Member, Publisher: cfg.Publisher, Refused: cfg.Refused, Control: lead.take,
	}), nil
}

// away is 1 if the site is known to be of no use now.
func (s *site) away() int {
	if s.guests != nil {
		return count(!s.guests.Connected())
	}
	return count(s.client.Load() == nil)
}

// A place is what a Destination has at a site.
type place struct {
	site              *site
	member, publisher bool
	outpost           outpost // nil until it is started
}

// maxPublishers is how many routers publish a Destination: one more than must.
const maxPublishers = 2

// choose gives a Destination its places, and counts them: so many members at
// most, those that can be reached and have least to do first, and the publishers, which open no session
// until somebody is to find it. Routers that are no members publish, or members that
// this Destination has no use for. Only where there are none do its members
// publish: that costs stickiness, and they do so from the start.
func choose(sites []*site, members int, unpublished bool) (serve, publish []*place) {
	sites = slices.Clone(sites)
	rand.Shuffle(len(sites), func(i, j int) { sites[i], sites[j] = sites[j], sites[i] })
	slices.SortStableFunc(sites, func(a, b *site) int {
		return cmp.Or(a.away()-b.away(), count(a.Member && a.Publisher)-count(b.Member && b.Publisher), a.load-b.load)
	})
	for _, s := range sites {
		switch {
		case s.Member && len(serve) < members:
			serve = append(serve, &place{site: s, member: true})
		case s.Publisher && !unpublished && len(publish) < maxPublishers:
			publish = append(publish, &place{site: s, publisher: true})
		default:
			continue
		}
		s.load++
	}
	if len(publish) == 0 && !unpublished {
		for _, p := range serve {
			p.publisher = p.site.Publisher
		}
	}
	return serve, publish
}

var (
	_ outpost = (*frontend.Frontend)(nil)
	_ outpost = (*guest.Guest)(nil)
)

const (
	// leastRest and longestRest bound the wait before a router is tried again.
	leastRest   = 500 * time.Millisecond
	longestRest = 5 * time.Second
)

// run keeps a connection without a session to a router of this process until ctx
// ends: it says whether the router is there, once for all Destinations, and answers
// lookups.
func (s *site) run(ctx context.Context) {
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
func (s *site) testQuirk(ctx context.Context) frontend.Quirk {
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
func (s *site) startHybrid(ctx context.Context) (end func()) {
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
func (s *site) testHybrid(ctx context.Context) bool {
	t := s.hybrid.Load()
	select {
	case <-t.done:
		return t.reads
	case <-ctx.Done():
		return false
	}
}

// i2cp is how to reach the router.
func (s *site) i2cp() i2cp.Config {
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
	h.lines.init()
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
			h.lines.end()
			return fmt.Errorf("%w: Frontend %q: %w", ErrConfig, f.Name, err)
		}
		h.sites = append(h.sites, &site{Router: router, guests: client})
		h.lines.Go(func() { client.Run(h.lines.ctx) })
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

// nextLookup is how long a router has for a lookup until the next one is asked too.
const nextLookup = 3 * time.Second

// lookupTime is how long a lookup lasts whose context has no deadline: i2pd gives up
// after 12 s.
const lookupTime = 20 * time.Second

// Lookup resolves a b32 address, or a host name by the routers' address books, for
// callers without a Destination. The routers are asked one after the other, in any order,
// until one knows: at once when one says no, after three seconds when it says
// nothing. The error is i2cp.ErrNotFound if one says so and none knows, else those
// of all routers, that of ctx, or net.ErrClosed.
func (h *Hosting) Lookup(ctx context.Context, name string) (i2p.Destination, error) {
	a := h.lookup(ctx, question{name: name})
	return a.dest, a.err
}

// LookupOptions is Lookup, and returns the options of the LeaseSet as well: nil,
// which is not the same as none, if the router does not tell them, as i2pd. The error
// is also i2cp.ErrNoLeaseSet, with the Destination if a router knows that.
func (h *Hosting) LookupOptions(ctx context.Context, name string) (i2p.Destination, i2p.Mapping, error) {
	a := h.lookup(ctx, question{name, true})
	return a.dest, a.options, a.err
}

// An answer is what a router knows.
type answer struct {
	dest    i2p.Destination
	options i2p.Mapping
	err     error
}

// A question is a name, and whether the options are wanted.
type question struct {
	name    string
	options bool
}

// ask asks the router that c is connected to.
func (q question) ask(ctx context.Context, c *i2cp.Client) (a answer) {
	if q.options {
		a.dest, a.options, a.err = c.LookupOptions(ctx, q.name)
	} else {
		a.dest, a.err = c.LookupName(ctx, q.name)
	}
	return a
}

// lookup asks the routers.
func (h *Hosting) lookup(ctx context.Context, q question) answer {
	if h.visitor != nil {
		return h.lookupOwn(ctx, q)
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	defer context.AfterFunc(h.ctx, cancel)()
	answers, order := make(chan answer, len(h.sites)), rand.Perm(len(h.sites))
	next := time.NewTimer(0)
	defer next.Stop()
	var last answer // with a Destination, if there is one
	for failed := 0; failed < len(h.sites); {
		select {
		case <-next.C:
			if len(order) > 0 {
				s := h.sites[order[0]]
				order = order[1:]
				go func() { answers <- s.lookup(ctx, q) }()
				next.Reset(nextLookup)
			}
		case a := <-answers:
			if a.err == nil {
				return a
			}
			failed++
			a.err = errors.Join(last.err, a.err)
			if a.dest.IsZero() {
				a.dest = last.dest
			}
			last = a
			next.Reset(0)
		}
	}
	if h.ctx.Err() != nil {
		last.err = net.ErrClosed
	}
	return last
}

// lookup asks one router.
func (s *site) lookup(ctx context.Context, q question) (a answer) {
	if s.guests != nil {
		found, err := s.guests.Lookup(ctx, q.name, q.options)
		return answer{found.Destination, found.Options, err}
	}
	ask := func(ctx context.Context, c *i2cp.Client) error {
		a = q.ask(ctx, c)
		return a.err
	}
	var err error
	if c := s.client.Load(); c != nil {
		err = ask(ctx, c)
	} else {
		err = i2cp.Visit(ctx, s.i2cp(), ask)
	}
	if err != nil {
		a.err = fmt.Errorf("router %s: %w", s.Name, err)
	}
	return a
}

// Destinations is how many are open, those that open or close included.
func (h *Hosting) Destinations() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.hosted)
}

// A RouterStatus is what a Hosting knows of one of its routers.
type RouterStatus struct {
	Name string
	// Up is whether it can be reached now.
	Up bool
	// Destinations is how many have a session there, or are to get one.
	Destinations int
}

// Routers is a snapshot, in the order of HostingConfig, remote ones first.
func (h *Hosting) Routers() []RouterStatus {
	if h.visitor != nil {
		return h.ownStatus()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	var all []RouterStatus
	for _, s := range h.sites {
		all = append(all, RouterStatus{Name: s.Name, Up: s.away() == 0, Destinations: s.load})
	}
	return all
}
