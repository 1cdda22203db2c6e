// Package leaseplan decides which leases a Destination on Onelease routers lists, and when its
// LeaseSet is signed and published. It holds no key and no connection: a balancer, or an
// endpoint.Publisher, signs and reaches the routers for it.
//
//	plan := leaseplan.New(leaseplan.Config{Sign: sign, Install: install, Find: find, Wake: wake})
//	plan.Report(router, leases, publish)
//	delay := plan.Step(ctx) // again after delay, or when woken
package leaseplan

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/syncutil"
)

// ErrTooSoon means that the rate limit delays a LeaseSet. Step signs it later.
var ErrTooSoon = errors.New("the previous LeaseSet is too recent")

// Config connects a Plan to its surroundings. All fields except Leases and Unpublished are required.
// A router is any comparable value.
type Config struct {
	// Sign signs a draft, which has only leases and flags. It must return within seconds.
	Sign func(draft *i2p.LeaseSet2) (*Signed, error)
	// Install receives each new LeaseSet, except detours. urgent is set if Renew caused it.
	Install func(ls *Signed, urgent bool) error
	// Find looks the Destination up in the netDB, if possible not through the given router.
	Find func(ctx context.Context, destination i2p.Hash, except any) (ls *i2p.LeaseSet2, by any, err error)
	// Suspected reports whether a router is unresponsive. It is called with a lock held.
	Suspected func(router any) bool
	// Now is the clock by which leases and LeaseSets are dated.
	Now func() time.Time
	// Wake requests a call of Step. It must not block.
	Wake func()
	// Leases is the most leases that are listed of one among several routers. 0 means 5.
	Leases int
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
}

// Parse returns a Signed without a fencing token.
func Parse(signed []byte) (*Signed, error) {
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		return nil, err
	}
	return &Signed{LeaseSet2: ls, Bytes: signed}, nil
}

// A PublishFunc publishes a LeaseSet through one router, and returns nil once others can find it.
type PublishFunc func(context.Context, *Signed) error

// A Plan is safe for concurrent use, except that calls of Step must not overlap.
type Plan struct {
	config  Config
	signing syncutil.Mutex // held while a LeaseSet is signed, and taken before mu

	// These belong to Step.
	publication    publication
	stopPublishing context.CancelFunc
	recheck        time.Time
	refresh        time.Time // of a retired Destination's LeaseSet
	failing        bool

	mu      sync.Mutex
	routers map[any]*reported
	joined  int       // routers so far
	next    time.Time // when Step has work; zero if it has none
	current *Signed
	listed  []i2p.Lease // in current
	// The last LeaseSet, which may be a detour, was signed at signedAt by the machine's clock and at
	// signedDate by Config.Now. dated is its Published.
	signedAt, signedDate, dated time.Time
	signErr                     error
	// confirmed are the leases that the netDB had last; findable is when one of them was last live.
	confirmed []i2p.Lease
	findable  time.Time
	stale     bool // another LeaseSet is due, even if no lease has changed
	urgent    bool // the netDB must get it immediately
	retired   bool
	netDB     NetDB
}

type reported struct {
	leases   []i2p.Lease
	publish  PublishFunc
	order    int  // keeps the choice stable if there are more leases than fit
	misdated bool // no lease was valid when they were reported
}

const (
	// settleDelay is how long a change waits for related ones.
	settleDelay = 200 * time.Millisecond
	// recheckInterval is how soon leases are listed that became valid when the clock was corrected.
	recheckInterval = 10 * time.Second
	signRetryDelay  = time.Second
	// retiredLifetime is how long a visitor of a retired Destination may be silent and still return
	// to it. i2pd looks a Destination up 51 s before its LeaseSet expires.
	retiredLifetime = 150 * time.Second
	retiredRefresh  = 30 * time.Second
)

// New returns a Plan without routers.
func New(c Config) *Plan {
	return &Plan{config: c, routers: map[any]*reported{}, stopPublishing: func() {}}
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

// Report sets a router's live inbound tunnels. Without any, the router is removed.
func (p *Plan) Report(router any, leases []i2p.Lease, publish PublishFunc) {
	now := p.config.Now()
	p.change(func() {
		p.trackFindableLocked(now)
		if len(leases) == 0 {
			delete(p.routers, router)
			return
		}
		r := p.routers[router]
		if r == nil {
			p.joined++
			r = &reported{order: p.joined}
			p.routers[router] = r
		}
		r.leases, r.publish, r.misdated = leases, publish, len(validLeases(leases, 1, now)) == 0
	})
}

// Publish ends Config.Unpublished.
func (p *Plan) Publish() {
	p.change(func() {
		if p.config.Unpublished {
			p.config.Unpublished, p.stale, p.urgent = false, true, true
		}
	})
}

// Invalidate makes a new LeaseSet due, even if no lease has changed.
func (p *Plan) Invalidate() { p.change(func() { p.stale = true }) }

// Retire stops publishing for good, because another program has taken the Destination over.
// Visitors that stay get short-lived LeaseSets: after a pause they look the Destination up, and find
// the other program. Each call makes a new LeaseSet due.
func (p *Plan) Retire() { p.change(func() { p.retired, p.stale = true, true }) }

// Retired reports whether Retire was called.
func (p *Plan) Retired() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.retired
}

// Renew signs a LeaseSet now if one is due, as after a router's loss, and has it published without
// the usual delay.
func (p *Plan) Renew() error {
	delay, err := p.sign(true)
	p.change(func() { p.urgent = true })
	if delay > 0 {
		return ErrTooSoon
	}
	return err
}

// Step signs and publishes what is due, and returns when to call it again. Publishing continues in
// the background until ctx is canceled.
func (p *Plan) Step(ctx context.Context) time.Duration {
	now, date := time.Now(), p.config.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !now.Before(p.recheck) {
		if p.recheck = now.Add(recheckInterval); p.dueLocked(p.draftLocked(date, nil).Leases, date) {
			p.scheduleLocked(0)
		}
	}
	if !p.next.IsZero() && !now.Before(p.next) {
		p.advanceLocked(ctx, now)
	}
	if !p.next.IsZero() && p.next.Before(p.recheck) {
		return time.Until(p.next)
	}
	return time.Until(p.recheck)
}

// advanceLocked releases the lock while it signs.
func (p *Plan) advanceLocked(ctx context.Context, now time.Time) {
	urgent := p.urgent // taken first, so that what is signed is what is urgent
	p.next, p.urgent = time.Time{}, false
	if p.retired {
		p.stopPublishing()
		if p.stale = p.stale || !now.Before(p.refresh); p.stale {
			p.refresh = now.Add(retiredRefresh)
		}
		p.scheduleLocked(p.refresh.Sub(now))
	}
	p.mu.Unlock()
	delay, err := p.sign(false)
	p.mu.Lock()
	if err != nil {
		if delay = signRetryDelay; !p.failing && ctx.Err() == nil {
			p.config.Log.Error("the LeaseSet was not signed: trying again", "err", err)
		}
	}
	p.failing = err != nil
	hidden := p.current == nil || p.current.Flags&i2p.FlagUnpublished != 0 || p.retired
	if delay > 0 {
		p.scheduleLocked(delay)
	}
	if delay > 0 || hidden {
		p.urgent, urgent = p.urgent || urgent, false
	}
	if hidden || err != nil || p.current == p.publication.last {
		return
	}
	if wait := p.publication.begin(p.current, urgent, time.Now()); wait > 0 {
		p.scheduleLocked(wait)
		return
	}
	p.stopPublishing()
	ctx, p.stopPublishing = context.WithCancel(ctx)
	p.netDB.Publications++
	go p.publish(ctx)
}
