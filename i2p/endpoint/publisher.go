package endpoint

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A Publisher makes the LeaseSets of a Destination whose keys are in this process: one
// of all routers' tunnels, signed again whenever they change. In a cluster the balancers'
// leader does that instead.
type Publisher struct {
	config  PublisherConfig
	changed chan struct{}
	signing sync.Mutex // held while a LeaseSet is signed, and taken before mu

	// version is when the last LeaseSet was published: it must rise with each. signing guards it.
	version time.Time

	mu      sync.Mutex
	routers map[any]*reported
	joined  int // routers so far
	current []byte
	listed  []i2p.Lease // in current
	// signedAt is when the last LeaseSet was signed, and dated its Published. It may be a detour.
	signedAt, dated time.Time
	signErr         error
	// confirmed are the leases that the netDB had last; findable is when one of them was last live.
	confirmed []i2p.Lease
	findable  time.Time
	hidden    bool // current is marked unpublished
	stale     bool // another LeaseSet is due, even if no lease has changed
	urgent    bool // the netDB must have it at once
	status    PublisherStatus
	// successor is the date of another program's newest LeaseSet; zero while this one publishes.
	successor time.Time
}

// PublisherStatus tells how the newest LeaseSet is.
type PublisherStatus struct {
	// Published and Expires are as the LeaseSet says; zero before the first.
	Published, Expires time.Time
	// Leases are those listed, of so many Routers, without routers that are suspected.
	Leases, Routers int
	// Unpublished says that the netDB does not get it.
	Unpublished bool
	// Found is when a router had it from others last, and so knew that it can be found; zero
	// before. Err is why the last attempt to publish it failed, nil if it did not.
	Found time.Time
	Err   error
}

// Publish has the LeaseSets published from now on, of a Publisher that began Unpublished.
func (p *Publisher) Publish() {
	p.mu.Lock()
	if p.config.Unpublished {
		p.config.Unpublished, p.stale, p.urgent = false, true, true
	}
	p.mu.Unlock()
	p.wake()
}

// wake has Run sign a LeaseSet soon, if one is due, and publish it.
func (p *Publisher) wake() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

func (p *Publisher) unpublished() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.config.Unpublished || p.hidden || !p.successor.IsZero()
}

// Status returns how the newest LeaseSet is now.
func (p *Publisher) Status() PublisherStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.status
	s.Unpublished = p.config.Unpublished
	s.Leases = len(p.listed)
	for name, r := range p.routers {
		listed := 0
		for _, lease := range p.listed {
			if slices.ContainsFunc(r.leases, lease.SameTunnel) {
				listed++
			}
		}
		if suspected(name) {
			s.Leases -= listed
		} else if listed > 0 {
			s.Routers++
		}
	}
	return s
}

// PublisherConfig is what a Publisher works with: Endpoint, and Keys or Sign.
type PublisherConfig struct {
	Keys     *i2p.Keys
	Endpoint *Endpoint
	// Sign, in place of Keys and Commit, has another process sign, such as the leader of a
	// cluster's balancers. Of the LeaseSet the leases, the types of the keys and the flags count.
	// It must return within a second or two, since a lost router's tunnels are taken out by it.
	Sign func(*i2p.LeaseSet2) (signed []byte, err error)
	// Commit, if set, is called before a LeaseSet is signed, and makes sure that its
	// Published is later than that of any before, also over restarts: it may change
	// Published and Expires, and stores them. After an error nothing is signed.
	Commit func(*i2p.LeaseSet2) error
	// Unpublished keeps the LeaseSet out of the netDB: remotes that we speak to get it
	// all the same, others can't find the Destination.
	Unpublished bool
	// Leases is how many leases the routers are to have together, and so the most that is listed of
	// any one. 0 means 5.
	Leases int
	Log    *slog.Logger
}

// A PublishFunc publishes a signed LeaseSet2 by one router, and returns nil once others
// find it.
type PublishFunc func(ctx context.Context, signed []byte) error

type reported struct {
	leases   []i2p.Lease
	publish  PublishFunc
	order    int  // keeps the choice stable if there are more leases than fit
	misdated bool // no lease was valid when they were reported
}

const (
	// settle is how long a change waits for others that belong to it.
	settle = 200 * time.Millisecond
	// maxAhead is how far in the future an urgent LeaseSet may be dated.
	maxAhead = 5 * time.Second
	// Floodfills refuse a LeaseSet that is dated refusedAhead in the future, so no later one must outdate it.
	refusedAhead = 2 * time.Minute
	// recheckInterval is how soon leases are listed that became valid when the clock was corrected.
	recheckInterval = 10 * time.Second
	// signAgain is the pause after a LeaseSet that was not signed.
	signAgain = time.Second
)

// NewPublisher makes a Publisher that works while Run runs.
func NewPublisher(c PublisherConfig) *Publisher {
	if c.Log == nil {
		c.Log = slog.Default()
	}
	return &Publisher{config: c, changed: make(chan struct{}, 1), routers: map[any]*reported{}}
}

// Report gives the living inbound tunnels of a router, which is named by any comparable
// value; none, if the router is lost.
func (p *Publisher) Report(router any, leases []i2p.Lease, publish PublishFunc) {
	p.mu.Lock()
	now := time.Now()
	p.trackFindableLocked(now)
	if len(leases) == 0 {
		delete(p.routers, router)
	} else {
		r := p.routers[router]
		if r == nil {
			p.joined++
			r = &reported{order: p.joined}
			p.routers[router] = r
		}
		r.leases, r.publish, r.misdated = leases, publish, len(validLeases(leases, 1, now)) == 0
	}
	p.mu.Unlock()
	p.wake()
}

// Forget removes a lost router's tunnels from the LeaseSet immediately, before Link.Close notifies
// remotes. If that is not possible yet, they are notified as soon as it is.
func (p *Publisher) Forget(router any) error {
	p.mu.Lock()
	p.trackFindableLocked(time.Now())
	delete(p.routers, router)
	p.mu.Unlock()
	delay, err := p.sign(true)
	if err != nil || delay > 0 {
		p.config.Endpoint.untold.Store(true)
	}
	p.mu.Lock()
	p.urgent = true
	p.mu.Unlock()
	p.wake()
	return err
}

// Run signs and publishes until ctx ends.
func (p *Publisher) Run(ctx context.Context) {
	stop := context.CancelFunc(func() {})
	defer func() { stop() }()
	var again <-chan time.Time   // after a LeaseSet that was not signed, or not yet
	var refresh <-chan time.Time // after Retire
	var published publication
	recheck := time.NewTicker(recheckInterval)
	defer recheck.Stop()
	urgent, failed := false, false
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.changed:
		case <-again:
		case <-refresh:
			p.outdate()
		case <-published.due:
		case <-recheck.C:
			if !p.due() {
				continue
			}
		}
		if p.Retired() {
			stop()
			refresh = time.After(retiredRefresh)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(settle):
		}
		urgent = p.takeUrgent() || urgent // before, so that what is signed is what is urgent
		early, err := p.sign(false)
		if err != nil {
			if ctx.Err() != nil {
				return
			}
			if !failed {
				p.config.Log.Error("the LeaseSet was not signed: trying again", "err", err)
			}
			failed, again = true, time.After(signAgain)
			continue
		}
		failed, again = false, nil
		if early > 0 {
			again = time.After(early)
		}
		if !p.unpublished() && published.begin(p.newest(), urgent && early <= 0, time.Now()) {
			stop() // publishing the LeaseSet before
			stop = p.startPublishing(ctx)
		}
		urgent = urgent && (early > 0 || p.unpublished()) // the urgent one is not signed yet
	}
}

// takeUrgent reports whether a router was lost since the last call, or the Destination was not
// published before.
func (p *Publisher) takeUrgent() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	urgent := p.urgent
	p.urgent = false
	return urgent
}

// newest returns the current LeaseSet, nil before the first.
func (p *Publisher) newest() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.current
}

// outdate has another LeaseSet made.
func (p *Publisher) outdate() {
	p.mu.Lock()
	p.stale = true
	p.mu.Unlock()
}
