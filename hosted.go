package onelease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/internal/quietlog"
)

// A Hosted is one Destination of a Hosting: a balancer, a frontend at each of its
// routers, and a Host.
type Hosted struct {
	hosting     *Hosting
	keys        *i2p.Keys
	hash        i2p.Hash
	owner       string
	options     sessionOptions
	unpublished bool // never published
	brought     bool // the keys are of an earlier time, maybe

	// Set by Hosting.claim.
	published  uint32   // the first LeaseSet is to be later than this
	members    []*place // some of which may publish
	publishers []*place

	own       *ownRouters // in place of lead and frontends above routers of Onelease
	store     *solo.Store
	lead      *lead
	host      *backend.Host
	backend   part
	frontends part
	refused   chan error  // room for one of each member
	expiry    *time.Timer // nil if its keys do not expire

	life    sync.Mutex // held while it starts, and while it ends
	closing sync.Once
	done    chan struct{} // closed when it is served no more

	mu     sync.Mutex // held while publishers start
	public bool       // they have
	failed error
}

// newHosted checks o and makes a Hosted that does nothing.
func (h *Hosting) newHosted(o Opening) (_ *Hosted, err error) {
	d := &Hosted{hosting: h, keys: o.Keys, owner: o.Owner, brought: o.Keys != nil && !o.Fresh, done: make(chan struct{})}
	if d.options, err = parseOptions(o.Options); err != nil {
		return nil, err
	}
	d.unpublished = d.options.unpublished
	if d.keys == nil {
		if d.keys, err = i2p.GenerateKeys(); err != nil {
			return nil, err
		}
	}
	if offline := d.keys.Offline; offline != nil && !time.Now().Before(offline.Expires) {
		return nil, fmt.Errorf("%w: the permission of the transient key ended at %s: make a new one", ErrConfig, offline.Expires.UTC().Format(time.RFC3339))
	}
	if _, err := d.keys.Sign(nil); err != nil {
		return nil, err
	}
	d.hash = d.keys.Destination.Hash()
	d.backend.init()
	d.frontends.init()
	return d, nil
}

// Host has the Destination's streams and datagrams.
func (d *Hosted) Host() *backend.Host { return d.host }

// LeaseSetOptions are those of its LeaseSets, which Opening.Options asked for.
func (d *Hosted) LeaseSetOptions() i2p.Mapping { return maps.Clone(d.options.leaseSet) }

// Keys are the Destination's.
func (d *Hosted) Keys() *i2p.Keys { return d.keys }

// Publish has the LeaseSet published from now on: somebody is to find the Destination.
// It does not wait: it takes as long as a router needs for two tunnels. It does
// nothing for one that publishes, is closed, or whose Options say that it never does.
func (d *Hosted) Publish() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.public || d.frontends.ctx.Err() != nil {
		return
	}
	d.public = true
	if d.own != nil && !d.unpublished {
		d.own.publisher.Publish()
	}
	for _, p := range d.publishers {
		if err := d.startFrontend(p); err != nil {
			d.failLocked(err)
		}
	}
}

// Done is closed when the Destination is served no more: it was closed, or a part
// of it has failed, and it is time to Close it.
func (d *Hosted) Done() <-chan struct{} { return d.done }

// note has the Hosted fail if a part ended by itself.
func (d *Hosted) note(part string, err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failLocked(fmt.Errorf("%s: %w", part, err))
}

func (d *Hosted) failLocked(err error) {
	if d.failed == nil {
		d.failed = err
		close(d.done)
	}
}

// Close ends the Destination's streams, takes it off the routers, and waits for
// that: a second, if a router does not answer. The error is that of a part that had failed
// before. The Host goes first, so that what it still sends has a way out, then the
// frontends, then the balancer that they report to.
func (d *Hosted) Close() error {
	d.closing.Do(d.close)
	d.mu.Lock()
	defer d.mu.Unlock()
	if errors.Is(d.failed, net.ErrClosed) {
		return nil
	}
	return d.failed
}

func (d *Hosted) close() {
	d.life.Lock()
	defer d.life.Unlock()
	if d.expiry != nil {
		d.expiry.Stop()
	}
	d.backend.end()
	d.mu.Lock()
	d.frontends.stop() // no publisher starts any more
	d.mu.Unlock()
	d.frontends.end()
	published := d.published
	if d.own != nil {
		published = d.store.State().Destination(d.hash).LastPublished
		d.note("routers", d.own.end()) // closes the store
		d.hosting.drops.remove(d.own.endpoint)
	}
	if d.lead != nil {
		d.lead.end()
		published = d.store.State().Destination(d.hash).LastPublished
		d.store.Close()
	}
	d.hosting.forget(d, published)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failLocked(net.ErrClosed)
}

// start starts all parts, unless Hosting.Close was faster.
func (d *Hosted) start(o Opening) error {
	d.life.Lock()
	defer d.life.Unlock()
	if d.frontends.ctx.Err() != nil {
		return net.ErrClosed
	}
	if err := d.startParts(o); err != nil {
		return err
	}
	if o.Publish {
		d.Publish()
	}
	if offline := d.keys.Offline; offline != nil {
		d.expiry = time.AfterFunc(time.Until(offline.Expires), func() { d.note("keys", errExpired) })
	}
	return nil
}

func (d *Hosted) startParts(o Opening) error {
	if d.hosting.cfg.ownRouters() {
		return d.startOwn(o.Backend, o.Publish && !d.unpublished)
	}
	d.refused = make(chan error, len(d.members))
	if err := d.startBalancer(o.Publish); err != nil {
		return err
	}
	for _, p := range d.members {
		if err := d.startFrontend(p); err != nil {
			return err
		}
	}
	return d.startBackend(o.Backend)
}

// errExpired ends a Destination that nothing can sign for any more.
var errExpired = errors.New("the permission of the transient key has ended: open the Destination with a newer one")

// startBalancer begins with a key epoch of its own: remotes that know the
// Destination from before would else go on with sessions that its routers have not.
//
// The LeaseSets of one that only dials say that nobody publishes them. Keys that were brought
// may be published elsewhere, or have been until just now.
func (d *Hosted) startBalancer(publish bool) error {
	h, now := d.hosting, time.Now()
	published := d.published
	if d.brought {
		published = max(published, publishedBefore(h.began, now))
	}
	d.store = solo.Memory(d.hash, published, uint64(now.UnixMilli()))
	policy := h.cfg.Policy
	session := d.options.divide(&policy, len(d.members))
	b, err := balancer.New(balancer.Config{
		Keys: d.keys, Store: d.store, Policy: policy, Session: session, LeaseSet: d.options.leaseSet, EncryptionTypes: d.options.encryption,
		Unpublished: d.unpublished || !publish && !d.brought,
		Expect:      len(d.members), Logger: quietlog.New(h.cfg.Logger),
	})
	if err != nil {
		return err
	}
	d.lead = startLead(b, d.note)
	return nil
}

func (d *Hosted) startFrontend(p *place) (err error) {
	cfg := p.site.frontend()
	cfg.Member, cfg.Publisher = p.member, p.publisher
	cfg.Control, cfg.Logger = d.lead.config(), quietlog.New(d.hosting.cfg.Logger)
	if p.member {
		var once sync.Once
		cfg.Refused = func(err error) { once.Do(func() { d.refused <- err }) }
	}
	if p.outpost, err = p.site.open(cfg, d.lead); err != nil {
		return fmt.Errorf("router %s: %w", p.site.Name, err)
	}
	d.frontends.Go(func() { d.note("frontend "+p.site.Name, p.outpost.Run(d.frontends.ctx)) })
	return nil
}

func (d *Hosted) startBackend(cfg backend.Config) (err error) {
	cfg.Destination, cfg.Signer, cfg.Offline = d.keys.Destination, d.keys, d.keys.Offline
	if cfg.Logger == nil {
		cfg.Logger = quietlog.New(d.hosting.cfg.Logger)
	}
	cfg.Neighbors = &d.hosting.neighbors
	cfg.Frontends = nil
	for _, p := range d.members {
		cfg.Frontends = append(cfg.Frontends, backend.Frontend{Name: p.site.Name, Dial: p.outpost.DialSAM})
	}
	if d.host, err = backend.NewHost(cfg); err != nil {
		return err
	}
	d.backend.Go(func() { d.note("backend", d.host.Run(d.backend.ctx)) })
	return nil
}

// awaitReady waits for the first router, or until all have refused.
func (d *Hosted) awaitReady(ctx context.Context) error {
	if d.own != nil {
		return d.awaitOwn(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		var refusals []error
		for range d.members {
			select {
			case err := <-d.refused:
				refusals = append(refusals, err)
			case <-d.done:
				cancel(net.ErrClosed)
				return
			case <-ctx.Done():
				return
			}
		}
		cancel(d.refusal(refusals))
	}()
	err := d.host.WaitReady(ctx)
	if err == nil {
		return nil
	}
	for _, p := range d.members {
		if why := p.outpost.Status().RouterError; why != "" {
			err = fmt.Errorf("%w; router %s: %s", err, p.site.Name, why)
		}
	}
	return err
}

// refusal is the error when all have refused.
func (d *Hosted) refusal(refusals []error) error {
	err := fmt.Errorf("%w: %w", ErrRefused, errors.Join(refusals...))
	if d.keys.Offline != nil {
		err = fmt.Errorf("%w; its keys are offline-signed, which i2pd does not take by I2CP: use the Destination's own keys, or routers of Java I2P", err)
	}
	return err
}

// AwaitPublished waits, after Publish, until a router that publishes has the LeaseSet, or
// fails with ctx or net.ErrClosed. The netDB has it a moment later. It returns at
// once for a Destination that is never published.
func (d *Hosted) AwaitPublished(ctx context.Context) error {
	tick := time.NewTicker(publishedTick)
	defer tick.Stop()
	for !d.unpublished && !d.atPublisher() {
		select {
		case <-tick.C:
		case <-d.done:
			return net.ErrClosed
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// publishedTick is how often frontends are asked: they tell nobody by themselves.
const publishedTick = 50 * time.Millisecond

// atPublisher says whether a router that publishes has the LeaseSet.
func (d *Hosted) atPublisher() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.own != nil {
		return !d.own.publisher.Status().Found.IsZero()
	}
	for _, p := range d.publishers {
		if d.public && p.outpost != nil && p.outpost.Status().Serving {
			return true
		}
	}
	for _, p := range d.members {
		if p.publisher && p.outpost.Status().Serving {
			return true
		}
	}
	return false
}

// past is what `published` was at last of Destinations that were closed, in seconds
// since 1970: of each for as long as anybody may hold its LeaseSet. It must rise, also
// if a Destination is opened again (balancer/DESIGN.md, "Dates rise over all LeaseSets").
type past map[i2p.Hash]uint32

// pruneOver is at which numbers of them those that are over are looked for.
const pruneOver = 1024

func (p past) last(hash i2p.Hash) uint32 { return p[hash] }

// note remembers one, and forgets those that have run out.
func (p past) note(hash i2p.Hash, published uint32, now time.Time) {
	if published > p[hash] {
		p[hash] = published
	}
	if len(p)%pruneOver != 0 {
		return
	}
	for hash, published := range p {
		if time.Unix(int64(published), 0).Add(i2p.MaxLeaseSetLife).Before(now) {
			delete(p, hash)
		}
	}
}

// lastRun is how far `published` may be ahead of the clock when a program ends: a LeaseSet
// that can wait is at most balancer.MaxAhead ahead, and an urgent one some seconds more.
const lastRun = balancer.MaxAhead + 10*time.Second

// publishedBefore is what the first LeaseSet of keys that were brought must be later
// than. This program may have run before with the same keys, and ended just before
// this Hosting began, with `published` ahead of the clock.
func publishedBefore(began, now time.Time) uint32 {
	if until := began.Add(lastRun); now.Before(until) {
		return uint32(until.Unix())
	}
	return 0
}

// Above routers of Onelease a Hosted has neither balancer nor frontends: each Destination has
// tunnels of its own on all the routers, and its encrypted sessions are here.

// ownRouters reports whether the routers are Onelease's own.
func (c *HostingConfig) ownRouters() bool { return len(c.Routers) > 0 && c.Routers[0].Own != nil }

func (c *HostingConfig) checkOwnRouters() error {
	for _, r := range c.Routers {
		switch {
		case r.Own == nil:
			return fmt.Errorf("%w: Router %q is a stock router, and others are Onelease's own: a LeaseSet lists one kind only", ErrConfig, r.Name)
		case r.Own.Dial == nil:
			return fmt.Errorf("%w: Router %q has no Own.Dial: a Hosting uses routers that are processes of their own", ErrConfig, r.Name)
		}
	}
	if len(c.Frontends) > 0 {
		return fmt.Errorf("%w: Frontends, and routers of Onelease: frontends are beside stock routers", ErrConfig)
	}
	return nil
}

// openVisitor opens the Destination by which the Hosting looks up others, and knows how its
// routers are. It is never published.
func (h *Hosting) openVisitor() error {
	d, err := h.newHosted(Opening{Options: i2p.Mapping{"i2cp.dontPublishLeaseSet": "true", "inbound.quantity": "1"}})
	if err != nil {
		return err
	}
	h.visitor = d
	return d.startOwn(backend.Config{}, false)
}

// shareOwnRouters has all Destinations use one connection to each router.
func (h *Hosting) shareOwnRouters() {
	h.cfg.Routers = slices.Clone(h.cfg.Routers)
	for i, r := range h.cfg.Routers {
		own := *r.Own
		own.shared = link.Share(own.Dial)
		h.cfg.Routers[i].Own = &own
	}
}

// startOwn starts the Destination's part of the routers, and its Host.
func (d *Hosted) startOwn(cfg backend.Config, publish bool) error {
	h, now := d.hosting, time.Now()
	published := d.published
	if d.brought {
		published = max(published, publishedBefore(h.began, now))
	}
	d.store = solo.Memory(d.hash, published, uint64(now.UnixMilli()))
	log := quietlog.New(h.cfg.Logger)
	config := Config{
		Keys: d.keys, Logger: log, Routers: h.cfg.Routers, Policy: h.cfg.Policy, AllowShorterTunnels: h.cfg.AllowShorterTunnels,
		listed: d.option("inbound.quantity"),
	}
	config.options = d.options.divide(&config.Policy, len(config.Routers))
	if err := config.checkTunnels(); err != nil {
		return fmt.Errorf("%w: %w", ErrOption, err)
	}
	if _, raised := config.tunnelSpec(config.Routers[0].Own, config.Policy); raised {
		h.warnShorter.Do(func() { h.cfg.Logger.Warn(shorterTunnelsWarning) })
	}
	var err error
	if d.own, err = startOwnRouters(d.note, &config, d.store, endpoint.PublisherConfig{Unpublished: !publish}); err != nil {
		return err
	}
	h.drops.add(d.own.endpoint)
	cfg.Destination, cfg.Signer, cfg.Offline = d.keys.Destination, d.keys, d.keys.Offline
	cfg.Logger = cmp.Or(cfg.Logger, log)
	cfg.Neighbors, cfg.Endpoint, cfg.Frontends = &h.neighbors, d.own.endpoint, nil
	if d.host, err = backend.NewHost(cfg); err != nil {
		return err
	}
	d.backend.Go(func() { d.note("backend", d.host.Run(d.backend.ctx)) })
	return nil
}

// option is the number that an I2CP option has, 0 if it is not there.
func (d *Hosted) option(name string) int {
	n, _ := strconv.Atoi(d.options.session[name]) // it was checked
	return n
}

// awaitOwn waits until a router has tunnels.
func (d *Hosted) awaitOwn(ctx context.Context) error {
	err := d.own.endpoint.Ready(ctx)
	if err == nil {
		return nil
	}
	for _, r := range d.own.status().Routers {
		if r.Err != nil {
			err = errors.Join(err, fmt.Errorf("router %s: %w", r.Name, r.Err))
		}
	}
	return err
}

// ownStatus is a snapshot of the routers, as the visitor sees them.
func (h *Hosting) ownStatus() (all []RouterStatus) {
	h.mu.Lock()
	destinations := len(h.hosted)
	h.mu.Unlock()
	for _, r := range h.visitor.own.status().Routers {
		all = append(all, RouterStatus{Name: r.Name, Up: r.Up, Destinations: destinations})
	}
	return all
}

// lookupOwn asks the netDB through the visitor's tunnels.
func (h *Hosting) lookupOwn(ctx context.Context, q question) (a answer) {
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	if a.err = h.visitor.awaitOwn(ctx); a.err != nil {
		return a
	}
	if q.options {
		a.dest, a.options, a.err = h.visitor.host.LookupOptions(ctx, q.name)
	} else {
		a.dest, a.err = h.visitor.host.Lookup(ctx, q.name)
	}
	return a
}
