// Package fleet is the leading balancer's planner for Onelease routers. It tracks the frontends and
// the owner, keeps one logical tunnel pool that all routers supply, and controls them with the
// messages of proposal 140. Package leaseplan publishes the LeaseSets, and the balancer signs them.
//
//	f := fleet.New(config)
//	router, err := f.AttachRouter(name, grace, toFrontend) // then router.Handle for each message
//	owner := f.AttachOwner(identity, toOwner)              // then owner.Handle
//	delay := f.Step()                                      // again after delay, or when woken
//
// A Fleet exists for one leadership term. The next leader's Fleet rebuilds its state from reports,
// except for drains and the policy, which are replicated.
//
// This package is unsupported: any release may change, move or delete it.
package fleet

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
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/i2p/mimic"
)

var errNoOwner = errors.New("no backend owns the Destination")

// SeedName is the argument of Config.Key for the seed of the schedule. No router can have this name.
const SeedName = "/schedule"

// Config connects a Fleet to its balancer. Functions are required unless noted, and must not call the Fleet.
type Config struct {
	// Sign commits and signs a draft LeaseSet, whose leases, keys and flags are already set.
	Sign func(ctx context.Context, draft *i2p.LeaseSet2) (*leaseplan.Signed, error)
	// Private, which may be nil, returns nil unless the Destination is private. Sign must then set
	// leaseplan.Signed.Encrypted.
	Private func() (*blind.Site, error)
	// Now returns the corrected time.
	Now func() time.Time
	// Uncorrected returns the time before that correction. Correct receives how far the most trustworthy
	// routers' clocks are ahead of it. Both may be nil together.
	Uncorrected func() time.Time
	Correct     func(offsets []time.Duration)
	// Wake requests a call to Step. It must not block.
	Wake func()
	// Key returns the secret of a router's pool, which must be the same at every leader. It is also
	// called with SeedName. Program is as in link.Config.
	Key     func(router string) [32]byte
	Program uint64
	// Drained and Removed report whether an operator has drained or removed a router.
	Drained, Removed func(router string) bool
	// Enrolled reports whether a router is in the cluster's list of nodes.
	Enrolled func(router string) bool
	// Edges, which may be nil, reports whether the node list has a frontend behind an edge. That
	// frontend need not have attached yet.
	Edges func() bool

	// Tunnels, Hops, Leases, SelectHops, Gateways and TakeoverTime are as in balancer.Policy.
	Tunnels, Hops, Leases, Gateways int
	SelectHops                      bool
	TakeoverTime                    time.Duration
	// Survey makes the Fleet read fast tiers and pools for Status, even without SelectHops.
	Survey bool
	// Found, which may be nil, is called with each LeaseSet that a lookup has found and verified.
	Found func(*i2p.LeaseSet2)
	Log   *slog.Logger
}

// A Fleet plans the tunnels and LeaseSets of one Destination. It is safe for concurrent use, except
// that calls to Step must not overlap.
type Fleet struct {
	config    Config
	plan      *leaseplan.Plan
	ctx       context.Context
	cancel    context.CancelFunc
	startTime time.Time

	// These fields are used only by Step.
	quietUntil   time.Time // for logReachability
	outageLogged bool

	mu                sync.Mutex // taken before the plan's lock
	routers           []*router  // sorted by name
	owner             *Owner     // nil while none is attached
	currentLeaseSet   *leaseplan.Signed
	pool              pool
	loss              loss
	takeover          *takeover // nil unless one is to be announced
	lastRequestID     uint64    // starts at a random value, so that replies to an earlier leader match nothing
	useDrained        bool      // drained routers serve, because all others are lost
	renewalUrgent     bool      // a lease has died, and the LeaseSet does not reflect that yet
	inheritedLeaseSet bool      // the previous leader's LeaseSet still serves
}

// New returns a Fleet without routers.
func New(c Config) *Fleet {
	c.Leases = cmp.Or(c.Leases, mimic.Tunnels)
	f := &Fleet{config: c, startTime: time.Now(), quietUntil: time.Now().Add(startGrace), lastRequestID: rand.Uint64()}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.loss.number = rand.Uint64()
	f.pool.schedule = mimic.NewSchedule(c.Key(SeedName))
	f.pool.lanes = make([]lane, c.Leases)

	f.plan = leaseplan.New(leaseplan.Config{
		Sign:        f.sign,
		Install:     f.install,
		Find:        f.find,
		Now:         c.Now,
		Wake:        c.Wake,
		Leases:      i2p.MaxLeases,
		Unpublished: true,
		Log:         c.Log,
		TieKey:      f.pool.schedule.TieKey(),
		Compare:     func(a, b any) int { return cmp.Compare(a.(*router).name, b.(*router).name) },
		Suspected:   func(r any) bool { return r.(*router).suspected.Load() },
	})
	return f
}

// Close detaches the owner and all frontends. It does not block.
func (f *Fleet) Close() { f.cancel() }

// Retire stops publishing; see leaseplan.Plan.Retire.
func (f *Fleet) Retire() { f.plan.Retire() }

// stepInterval bounds the time between Steps, so that an outage is logged soon.
const stepInterval = 2 * time.Second

// Step does the work that is due, and returns the delay until it should be called again.
func (f *Fleet) Step() time.Duration {
	f.welcomeOwner()

	f.mu.Lock()
	f.arrangeLocked()
	start := time.Now()
	delay := f.pool.wakeAt.Sub(f.config.Now())
	canSign := f.pool.started && f.canSignLocked()
	if canSign {
		f.announceTakeoverLocked()
	}
	urgent := f.renewalUrgent
	f.renewalUrgent = false
	for _, r := range f.routers {
		if remaining := time.Until(r.graceUntil); r.conn == nil && remaining > 0 {
			delay = min(delay, remaining)
		}
		for _, deadline := range []time.Time{r.stallsAt, r.awaitedUntil} {
			if remaining := time.Until(deadline); remaining > 0 {
				delay = min(delay, remaining)
			}
		}
		f.surveyLocked(r)
		f.sampleLocked(r)
	}
	f.mu.Unlock()

	if canSign && urgent {
		_ = f.plan.Renew() // the plan retries and logs
	}

	planDelay := stepInterval
	if canSign {
		planDelay = f.plan.Step(f.ctx)
	}

	f.mu.Lock()
	f.orderRoutersLocked()
	if !f.renewalUrgent { // the owner must learn of a loss together with the next LeaseSet
		f.orderOwnerLocked()
	}
	f.mu.Unlock()

	f.logReachability()
	return min(delay-time.Since(start), planDelay)
}

// update applies a change, and acts on it.
func (f *Fleet) update(change func()) {
	f.mu.Lock()
	change()
	f.arrangeLocked()
	f.mu.Unlock()
	f.config.Wake()
}

// canSignLocked reports whether a LeaseSet can be signed. The owner must be able to serve visitors,
// and every frontend that it uses must have reported to this leader. A LeaseSet that omitted a
// frontend that is still reconnecting would move that frontend's visitors needlessly.
func (f *Fleet) canSignLocked() (usable bool) {
	for _, r := range f.routers {
		isExpected := r.ownerConnected() || r.isHosted() // a hosted router's first report shows whether it has an edge
		if isExpected && r.report == nil && r.present() {
			return false
		}
		usable = usable || r.ownerConnected()
	}
	return usable
}

func (f *Fleet) sign(draft *i2p.LeaseSet2) (_ *leaseplan.Signed, err error) {
	f.mu.Lock()
	o := f.owner
	f.mu.Unlock()
	if o == nil {
		return nil, errNoOwner
	}

	draft.Keys, err = o.keys()
	if err != nil {
		return nil, err
	}
	return f.config.Sign(f.ctx, draft)
}

func (f *Fleet) install(ls *leaseplan.Signed, _ bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.currentLeaseSet = ls
	if f.owner != nil {
		f.owner.setLeaseSet(ls)
	}
	return nil
}
