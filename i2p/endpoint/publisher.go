package endpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/leaseplan"
)

// A Publisher signs and publishes the LeaseSets of an Endpoint that has no balancer. It plans them
// exactly as a balancer does. Onelease's own commands and onelease.Start always use a balancer.
type Publisher struct {
	config PublisherConfig
	plan   *leaseplan.Plan
	wake   chan struct{}

	mu      sync.Mutex // held while a LeaseSet is dated and signed
	version time.Time  // the last date
	least   time.Time  // the earliest next date, after Retire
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

// NewPublisher returns a Publisher that works while Run runs.
func NewPublisher(c PublisherConfig) *Publisher {
	p := &Publisher{config: c, wake: make(chan struct{}, 1)}
	p.plan = leaseplan.New(leaseplan.Config{
		Sign: p.sign, Install: p.install, Find: p.find, Now: time.Now,
		Leases: c.Leases, Unpublished: c.Unpublished, Log: cmp.Or(c.Log, slog.Default()),
		Suspected: func(router any) bool {
			l, ok := router.(*Link)
			return ok && l.doubted.Load()
		},
		Wake: func() {
			select {
			case p.wake <- struct{}{}:
			default:
			}
		},
	})
	return p
}

// Run signs and publishes until ctx is canceled.
func (p *Publisher) Run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-time.After(p.plan.Step(ctx)):
		case <-p.wake:
		case <-ctx.Done():
		}
	}
}

// Publish starts publishing, if the Publisher began Unpublished.
func (p *Publisher) Publish() { p.plan.Publish() }

// Report sets the live inbound tunnels of a router, which is named by any comparable value.
func (p *Publisher) Report(router any, leases []i2p.Lease, publish PublishFunc) {
	p.plan.Report(router, leases, func(ctx context.Context, ls *leaseplan.Signed) error { return publish(ctx, ls.Bytes) })
}

// Forget removes a lost router's tunnels from the LeaseSet immediately, before Link.Close notifies
// remotes. If that is not possible yet, they are notified as soon as it is.
func (p *Publisher) Forget(router any) error {
	p.plan.Report(router, nil, nil)
	err := p.plan.Renew()
	if err != nil {
		p.config.Endpoint.AnnounceNext()
	}
	if errors.Is(err, leaseplan.ErrTooSoon) {
		return nil
	}
	return err
}

// Doubt is Link.Suspect with a detour that this Publisher signs.
func (p *Publisher) Doubt(l *Link, on bool) error { return l.Suspect(on, p.plan.Detour) }

// Status describes the newest LeaseSet.
func (p *Publisher) Status() PublisherStatus {
	plan := p.plan.Status()
	s := PublisherStatus{Leases: plan.Leases, Routers: plan.Routers, Unpublished: plan.Unpublished, Found: plan.Found, Err: plan.Err}
	if ls := plan.Current; ls != nil {
		s.Published, s.Expires = ls.Published, ls.Expires
	}
	return s
}

// Check returns why new visitors cannot reach the Destination, or nil. For one that is unpublished or
// retired the netDB does not matter.
func (p *Publisher) Check() error { return cmp.Or(p.config.Endpoint.CheckStore(), p.plan.Check()) }

// Retire leaves publishing to another program, whose next LeaseSet is to be dated published. It
// returns that date, or a later one that the LeaseSet must have instead. Call it again before each, so
// that ours stay newer: a remote with an open stream then keeps using our tunnels after a lookup.
func (p *Publisher) Retire(published time.Time) time.Time {
	defer p.plan.Retire()
	p.mu.Lock()
	defer p.mu.Unlock()
	published = later(published, p.version.Add(time.Second)).Truncate(time.Second)
	p.least = published.Add(2 * time.Second) // its fallback may be one second newer
	return published
}

// Retired reports whether Retire was called.
func (p *Publisher) Retired() bool { return p.plan.Retired() }

func (p *Publisher) install(ls *leaseplan.Signed, urgent bool) error {
	if urgent { // the caller of Forget notifies remotes
		return p.config.Endpoint.SetLeaseSet(ls.Bytes)
	}
	return p.config.Endpoint.ReplaceLeaseSet(ls.Bytes)
}

func (p *Publisher) find(ctx context.Context, destination i2p.Hash, except any) (*i2p.LeaseSet2, any, error) {
	publisher, _ := except.(*Link)
	links := append(p.config.Endpoint.others(publisher), p.config.Endpoint.others(nil)...)
	if len(links) == 0 {
		return nil, nil, ErrNoRouter
	}
	ls, err := links[0].router.FindLeaseSet(ctx, destination)
	return ls, links[0], err
}

func (p *Publisher) sign(draft *i2p.LeaseSet2) (*leaseplan.Signed, error) {
	sign := p.config.Sign
	if sign == nil {
		sign = p.signByKeys
	}
	draft.Keys = p.config.Endpoint.Keys()
	signed, err := sign(draft)
	if err != nil {
		return nil, err
	}
	return leaseplan.Parse(signed)
}

// signByKeys dates a LeaseSet, commits and signs it.
func (p *Publisher) signByKeys(ls *i2p.LeaseSet2) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ls.Destination, ls.Offline = p.config.Keys.Destination, p.config.Keys.Offline
	if ls.OfflineExpired() {
		return nil, fmt.Errorf("the offline signature of the keys has expired: %w", i2p.ErrInvalid)
	}
	ls.Published = time.Now().Truncate(time.Second)
	if !ls.Published.After(p.version) && p.version.Sub(ls.Published) <= leaseplan.RefusedAhead {
		ls.Published = p.version.Add(time.Second)
	}
	ls.Published = later(ls.Published, p.least)
	ls.Expires = Expiry(ls.Published, ls.Leases)
	if p.config.Commit != nil {
		if err := p.config.Commit(ls); err != nil {
			return nil, fmt.Errorf("commit a LeaseSet: %w", err)
		}
	}
	p.version = ls.Published
	return ls.Sign(p.config.Keys)
}

// Expiry is when a LeaseSet ends that was published then: with its last tunnel, if it may live so
// long.
func Expiry(published time.Time, leases []i2p.Lease) time.Time {
	end := slices.MaxFunc(leases, func(a, b i2p.Lease) int { return a.End.Compare(b.End) }).End
	if latest := published.Add(i2p.MaxLeaseSetLife); end.After(latest) {
		return latest
	}
	return end
}
