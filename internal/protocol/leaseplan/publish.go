package leaseplan

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/protocol/mimic"
)

const (
	// The delay after a failed publication doubles between these bounds. Routers retry with their own
	// backoff, so an attempt that fails quickly has sent nothing.
	minPublishDelay = 50 * time.Millisecond
	maxPublishDelay = 2 * time.Second
	// warnAfter is the number of failures after which a warning is logged. At startup there may be
	// no tunnel yet.
	warnAfter = 7
	// verifyInterval is how often a lookup checks that the netDB still has the LeaseSet, as in
	// i2pd.
	verifyInterval = 100 * time.Second
	// crossCheckDelay is used instead of verifyInterval for the first lookup, if the previous
	// LeaseSet in the netDB would expire before verifyInterval has passed. The early check guards
	// against a faulty router that falsely confirms the new LeaseSet.
	crossCheckDelay = 10 * time.Second
	// publishTimeout is how long one router may try to publish before the next router is used.
	publishTimeout = time.Minute
	lookupTimeout  = time.Minute
)

// A publication schedules when LeaseSets are stored at floodfills. Storing each LeaseSet
// immediately would distinguish the site from sites on i2pd.
type publication struct {
	last, next    *Signed // the last published LeaseSet and the pending one
	sentAt, dueAt time.Time
}

// begin returns how long to wait before publishing ls. If the result is 0, ls is recorded as
// published.
func (p *publication) begin(ls *Signed, urgent bool, now time.Time) time.Duration {
	if ls != p.next {
		p.next, p.dueAt = ls, now.Add(mimic.PublishIn(p.sentAt, now))
	}
	if !urgent && now.Before(p.dueAt) {
		return p.dueAt.Sub(now)
	}
	p.last, p.sentAt = ls, now
	return 0
}

// publish tries the routers in turn until one publishes the current LeaseSet, and repeats this
// whenever the netDB loses it.
func (p *Plan) publish(ctx context.Context) {
	failures := 0
	for ctx.Err() == nil && !p.Retired() {
		for _, router := range p.responsiveRouters() {
			now := p.config.Now()
			p.mu.Lock()
			r, signed, leases, delay := p.routers[router], p.current, p.listed, verifyInterval
			if r == nil {
				p.mu.Unlock()
				continue
			}
			publish := r.publish
			if len(p.routers) > 1 && !p.anyLiveLocked(p.confirmed, now.Add(verifyInterval)) {
				delay = crossCheckDelay
			}
			p.mu.Unlock()
			attemptCtx, cancel := context.WithTimeout(ctx, publishTimeout)
			err := publish(attemptCtx, signed)
			cancel()
			if ctx.Err() != nil {
				return
			}
			if err == nil {
				p.mu.Lock()
				p.netDB.Stored, p.netDB.StoredBy, p.netDB.StoredAt = signed, router, now
				p.mu.Unlock()
				p.confirm(leases, router)
				if p.watch(ctx, signed, router, delay); ctx.Err() != nil || p.Retired() {
					return
				}
				failures = 0
				continue
			}
			p.mu.Lock()
			p.netDB.Err, p.netDB.By, p.netDB.At = err, router, now
			p.mu.Unlock()
			if failures++; failures == warnAfter {
				p.config.Log.Warn("LeaseSet not published yet, retrying", "err", err)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(min(minPublishDelay<<min(failures, 10), maxPublishDelay)):
		}
	}
}

// responsiveRouters returns the routers that are not suspected, in random order.
func (p *Plan) responsiveRouters() []any {
	p.mu.Lock()
	defer p.mu.Unlock()
	routers := slices.DeleteFunc(slices.Collect(maps.Keys(p.routers)), p.config.Suspected)
	rand.Shuffle(len(routers), func(i, j int) { routers[i], routers[j] = routers[j], routers[i] })
	return routers
}

// watch blocks until the netDB no longer has the published LeaseSet, which happens as floodfills
// join and leave. The first lookup is after delay. Lookups avoid the router that published the
// LeaseSet.
func (p *Plan) watch(ctx context.Context, ls *Signed, router any, delay time.Duration) {
	for ; ; delay = verifyInterval {
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}
		lookupCtx, cancel := context.WithTimeout(ctx, lookupTimeout)
		found, by, err := p.config.Find(lookupCtx, ls.Destination.Hash(), router)
		cancel()
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, i2p.ErrNotFound):
			p.confirm(nil, by)
			return
		case err == nil:
			if p.confirm(found.Leases, by); found.Published.Before(ls.Published) {
				return
			}
		}
	}
}

// confirm records the leases that a router found in the netDB. leases is nil if it found no
// LeaseSet.
func (p *Plan) confirm(leases []i2p.Lease, by any) {
	now := p.config.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trackFindableLocked(now)
	p.confirmed, p.netDB.By, p.netDB.At = leases, by, now
	if p.netDB.Misses++; leases != nil {
		p.netDB.Found, p.netDB.Err, p.netDB.Misses = now, nil, 0
	}
}
