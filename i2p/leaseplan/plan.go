// Package leaseplan decides which leases a Destination on Onelease routers lists, and when its
// LeaseSet is signed and published. It holds no keys or connections: balancer/leasesigning or an
// endpoint.Publisher does the signing and communicates with the routers.
//
//	plan := leaseplan.New(leaseplan.Config{Sign: sign, Install: install, Find: find, Wake: wake})
//	plan.Report(router, leases, publish)
//	delay := plan.Step(ctx) // again after delay, or when woken
//
// This package is unsupported: any release may change, move or delete it.
package leaseplan

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/syncs"
)

// ErrTooSoon means that the rate limit has delayed a LeaseSet. Step signs it later.
var ErrTooSoon = errors.New("the previous LeaseSet is too recent")

// Config configures a Plan. All fields except Leases, TieKey, Compare and Unpublished are required. A
// router is identified by any comparable value.
type Config struct {
	// Sign signs a draft, which has only leases and flags. It must return within seconds.
	Sign func(draft *i2p.LeaseSet2) (*Signed, error)
	// Install receives each new LeaseSet, except those signed by Detour. urgent is set if Renew
	// caused the LeaseSet.
	Install func(ls *Signed, urgent bool) error
	// Find looks up the Destination in the netDB. If possible, it uses the given router or, if avoid is
	// set, any other router.
	Find func(ctx context.Context, destination i2p.Hash, router any, avoid bool) (ls *i2p.LeaseSet2, by any, err error)
	// Compare orders routers by their preference as the publisher. By default the router that was
	// reported first is preferred. It is called with a lock held.
	Compare func(a, b any) int
	// Suspected reports whether a router is unresponsive. It is called with a lock held.
	Suspected func(router any) bool
	// Now returns the time used to date leases and LeaseSets.
	Now func() time.Time
	// Wake requests a call of Step. It must not block.
	Wake func()
	// Leases is the maximum number of leases listed per router when there are several routers. 0
	// means 5.
	Leases int
	// TieKey is as for mimic.List. 0 means a random key.
	TieKey uint64
	// Unpublished keeps the LeaseSet out of the netDB until Publish.
	Unpublished bool
	Log         *slog.Logger
}

// Signed is a signed LeaseSet. It must not be modified.
type Signed struct {
	*i2p.LeaseSet2
	Bytes []byte
	// Generation, Term and Seq are its fencing token, or zero if the signer has none.
	Generation, Term, Seq uint64
	// Encrypted holds the entries that publish a private Destination's LeaseSet, whose own flags say
	// that it is unpublished.
	Encrypted []*blind.Entry
	// Audience is nil unless the Destination is private.
	Audience *blind.Audience
}

// publishable reports whether s, or its encrypted form, is meant for the netDB.
func (s *Signed) publishable() bool { return s.Flags&i2p.FlagUnpublished == 0 || len(s.Encrypted) > 0 }

// handsOver reports whether s is encrypted and dated within the handover to the next day's key. Floodfills
// cannot move such an entry to that key, so it is published immediately. s may be nil.
func (s *Signed) handsOver() bool {
	return s != nil && len(s.Encrypted) > 0 && blind.InHandover(s.Published)
}

// Parse returns a Signed without a fencing token.
func Parse(signed []byte) (*Signed, error) {
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		return nil, err
	}
	return &Signed{LeaseSet2: ls, Bytes: signed}, nil
}

// A PublishFunc publishes a LeaseSet through one router. It returns nil once the LeaseSet can be
// found in the netDB.
type PublishFunc func(context.Context, *Signed) error

// A Plan schedules the LeaseSets of one Destination. It is safe for concurrent use, except that
// calls of Step must not overlap.
type Plan struct {
	config Config
	signMu syncs.Mutex // held while a LeaseSet is signed, and taken before mu

	// These fields are owned by Step.
	stopPublishing context.CancelFunc
	recheckAt      time.Time
	refreshAt      time.Time // when a retired Destination's LeaseSet is next renewed
	signFailing    bool

	mu           sync.Mutex
	routers      map[any]*routerState
	routersAdded int       // number of routers added so far
	next         time.Time // when Step has work; zero if it has none
	current      *Signed
	listed       []i2p.Lease // leases in current
	// signedAt and signedDate are when the last LeaseSet or detour was signed, by the machine's
	// clock and by Config.Now respectively. lastPublished is that LeaseSet's Published field.
	signedAt, signedDate, lastPublished time.Time
	firstSignedAt                       time.Time // by the machine's clock
	signErr                             error
	publication                         publication
	// confirmed holds the leases last seen in the netDB. findableAt is the last time that one of them
	// was live.
	confirmed   []i2p.Lease
	findableAt  time.Time
	stale       bool // another LeaseSet is due, even if no lease has changed
	urgent      bool // the LeaseSet must be published immediately
	retired     bool
	netDB       NetDB
	publisher   any       // the router that published last
	auditAt     time.Time // when another router next checks the publisher
	auditMissed bool      // the last such check did not find the LeaseSet
	// lookUpAt is when the netDB is next looked up while no publication succeeds. It is zero otherwise.
	lookUpAt time.Time
	// presumed means that the netDB probably has an equivalent of the next LeaseSet; see Presume.
	presumed bool
	// Unless supersedeAt is zero, a LeaseSet that is newer than detourDate must be published by then.
	supersedeAt, detourDate time.Time
}

type routerState struct {
	leases   []i2p.Lease
	spares   []i2p.Lease // see ReportSpares
	publish  PublishFunc
	order    int  // keeps the choice stable if there are more leases than fit
	misdated bool // none of the leases was valid when the router reported them
}

const (
	// settleDelay is how long to wait after a change for related changes, so that they share one
	// LeaseSet.
	settleDelay = 200 * time.Millisecond
	// recheckInterval is how often the leases are re-evaluated, so that those made valid by a clock
	// correction are listed.
	recheckInterval = 10 * time.Second
	signRetryDelay  = time.Second
	// retiredLifetime is the lease lifetime of a retired Destination, and so how long a visitor may
	// be idle and still return to it. i2pd looks a Destination up again 51 s before its LeaseSet
	// expires.
	retiredLifetime = 150 * time.Second
	retiredRefresh  = 30 * time.Second
)

// New returns a Plan without routers.
func New(c Config) *Plan {
	c.TieKey = cmp.Or(c.TieKey, rand.Uint64())
	return &Plan{config: c, routers: map[any]*routerState{}, stopPublishing: func() {}}
}

// change applies a change and schedules the work that it causes.
func (p *Plan) change(apply func()) {
	p.mu.Lock()
	apply()
	p.scheduleLocked(0)
	p.mu.Unlock()
	p.config.Wake()
}

func (p *Plan) scheduleLocked(delay time.Duration) {
	if at := time.Now().Add(delay + settleDelay); p.next.IsZero() || at.Before(p.next) {
		p.next = at
	}
}

// Report sets a router's listed tunnels. A router without leases can still publish. If publish is
// nil, the router is removed.
func (p *Plan) Report(router any, leases []i2p.Lease, publish PublishFunc) {
	now := p.config.Now()
	p.change(func() {
		p.trackFindableLocked(now)
		if publish == nil {
			delete(p.routers, router)
			return
		}
		r := p.routers[router]
		if r == nil {
			p.routersAdded++
			r = &routerState{order: p.routersAdded}
			p.routers[router] = r
		}
		r.leases = leases
		r.publish = publish
		r.misdated = len(leases) > 0 && len(validLeases(leases, 1, now)) == 0
	})
}

// ReportSpares sets the spare tunnels of a router that Report has added. They receive whether or not they are
// listed, so Check accepts a LeaseSet in the netDB that still has one.
func (p *Plan) ReportSpares(router any, spares []i2p.Lease) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.routers[router]; r != nil {
		r.spares = spares
	}
}

// Publish clears Config.Unpublished.
func (p *Plan) Publish() {
	p.change(func() {
		if p.config.Unpublished {
			p.config.Unpublished = false
			p.stale = true
			p.urgent = true
		}
	})
}

// Inherit records that an earlier Plan has listed the given leases, so that Check presumes them to be
// in the netDB until a lookup shows otherwise.
func (p *Plan) Inherit(leases []i2p.Lease) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.netDB.Found.IsZero() && p.netDB.Misses == 0 {
		p.confirmed = append(p.confirmed, leases...)
	}
}

// Presume sets whether the netDB probably has the next LeaseSet already, with another date. That
// LeaseSet is then looked up first, and only published if the netDB has other leases or keys.
func (p *Plan) Presume(published bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.presumed = published
}

// Invalidate makes a new LeaseSet due, even if no lease has changed.
func (p *Plan) Invalidate() { p.change(func() { p.stale = true }) }

// Retire permanently stops publishing, because another program has taken over the Destination.
// Remaining visitors receive short-lived LeaseSets, so that after a pause they look up the
// Destination and find the other program. Each call makes a new LeaseSet due.
func (p *Plan) Retire() {
	p.change(func() {
		p.retired = true
		p.stale = true
	})
}

// Retired reports whether Retire was called.
func (p *Plan) Retired() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.retired
}

// Renew immediately signs a LeaseSet if one is due, for example after the loss of a router, and
// schedules it for publication without the usual delay.
func (p *Plan) Renew() error {
	delay, err := p.sign(true)
	p.change(func() { p.urgent = true })
	if delay > 0 {
		return ErrTooSoon
	}
	return err
}

// Step signs and publishes a LeaseSet if one is due, and returns the delay until the next call.
// Publishing continues in the background until ctx is canceled.
func (p *Plan) Step(ctx context.Context) time.Duration {
	now := time.Now()
	date := p.config.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !now.Before(p.recheckAt) {
		p.recheckAt = now.Add(recheckInterval)
		p.supersedeDetoursLocked(date)
		p.lookUpIfDueLocked(ctx, now)
		if p.dueLocked(p.draftLocked(date, nil).Leases, date) {
			p.scheduleLocked(0)
		}
	}
	if !p.next.IsZero() && !now.Before(p.next) {
		p.advanceLocked(ctx, now)
	}
	if !p.next.IsZero() && p.next.Before(p.recheckAt) {
		return time.Until(p.next)
	}
	return time.Until(p.recheckAt)
}

// advanceLocked does the scheduled work. It releases the lock while signing.
func (p *Plan) advanceLocked(ctx context.Context, now time.Time) {
	urgent := p.urgent // read before signing, so that the flag applies to this LeaseSet
	p.next = time.Time{}
	p.urgent = false
	if p.retired {
		p.stopPublishing()
		p.stale = p.stale || !now.Before(p.refreshAt)
		if p.stale {
			p.refreshAt = now.Add(retiredRefresh)
		}
		p.scheduleLocked(p.refreshAt.Sub(now))
	}
	p.mu.Unlock()
	delay, err := p.sign(false)
	p.mu.Lock()
	if err != nil {
		if delay = signRetryDelay; !p.signFailing && ctx.Err() == nil {
			p.config.Log.Error("cannot sign LeaseSet, retrying", "err", err)
		}
	}
	p.signFailing = err != nil
	urgent = urgent || p.current.handsOver()
	unpublished := p.current == nil || !p.current.publishable() || p.retired
	if delay > 0 {
		p.scheduleLocked(delay)
	}
	if delay > 0 || unpublished {
		p.urgent = p.urgent || urgent
		urgent = false
	}
	if unpublished || err != nil || p.current == p.publication.last {
		return
	}
	if wait := p.publication.begin(p.current, urgent, time.Now(), p.config.Now()); wait > 0 {
		p.scheduleLocked(wait)
		return
	}
	p.stopPublishing()
	ctx, p.stopPublishing = context.WithCancel(ctx)
	p.netDB.Publications++
	go p.publish(ctx, p.presumed && !p.current.handsOver())
	p.presumed = false
}
