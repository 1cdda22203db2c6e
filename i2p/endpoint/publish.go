package endpoint

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/likeness"
)

const (
	// The delay after a failed publication doubles between these bounds. Routers retry with their own
	// backoff, so an attempt that fails quickly has sent nothing.
	minPublishDelay = 50 * time.Millisecond
	maxPublishDelay = 2 * time.Second
	// warnAfter is the number of failures that is logged. At a start there may be no tunnel yet.
	warnAfter = 7
	// verifyInterval is how often the netDB is asked whether it still has the LeaseSet, as by i2pd.
	verifyInterval = 100 * time.Second
	// crossCheckDelay replaces the first of these intervals if the netDB's previous LeaseSet would not
	// last that long: a faulty router may have confirmed the new one falsely.
	crossCheckDelay = 10 * time.Second
	// publishTimeout is how long one router may try before another one does.
	publishTimeout = time.Minute
)

// A publication says when the netDB gets LeaseSets: it would tell ours from other sites if it got
// each at once.
type publication struct {
	last, next []byte // published, and waiting for due
	sent, at   time.Time
	due        <-chan time.Time
}

// begin reports whether a LeaseSet is published now. If it has to wait, due is set.
func (p *publication) begin(signed []byte, urgent bool, now time.Time) bool {
	if bytes.Equal(signed, p.last) {
		return false
	}
	if !bytes.Equal(signed, p.next) {
		wait := likeness.PublishIn(p.sent, now)
		p.next, p.at, p.due = signed, now.Add(wait), time.After(wait)
	}
	if !urgent && now.Before(p.at) {
		return false
	}
	p.last, p.sent, p.due = signed, now, nil
	return true
}

func (p *Publisher) startPublishing(ctx context.Context) (stop context.CancelFunc) {
	ctx, stop = context.WithCancel(ctx)
	go p.publish(ctx)
	return stop
}

// publish has routers publish the current LeaseSet until one succeeds, and again when the netDB no
// longer has it.
func (p *Publisher) publish(ctx context.Context) {
	failures := 0
	for ctx.Err() == nil && !p.Retired() {
		for _, router := range p.responsive() {
			p.mu.Lock()
			r, signed, leases, delay := p.routers[router], p.current, p.listed, verifyInterval
			if r == nil {
				p.mu.Unlock()
				continue
			}
			publish := r.publish
			if len(p.routers) > 1 && !p.anyLiveLocked(p.confirmed, time.Now().Add(verifyInterval)) {
				delay = crossCheckDelay
			}
			p.mu.Unlock()
			attempt, cancel := context.WithTimeout(ctx, publishTimeout)
			err := publish(attempt, signed)
			cancel()
			if ctx.Err() != nil {
				return
			}
			if err == nil {
				p.confirm(leases)
				if p.watch(ctx, signed, router, delay); ctx.Err() != nil || p.Retired() {
					return
				}
				failures = 0
				continue
			}
			p.mu.Lock()
			p.status.Err = err
			p.mu.Unlock()
			if failures++; failures == warnAfter {
				p.config.Log.Warn("the LeaseSet is not published yet: trying again", "err", err)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(min(minPublishDelay<<min(failures, 10), maxPublishDelay)):
		}
	}
}

// responsive returns the routers that are not suspected, in random order.
func (p *Publisher) responsive() []any {
	p.mu.Lock()
	defer p.mu.Unlock()
	routers := slices.DeleteFunc(slices.Collect(maps.Keys(p.routers)), suspected)
	rand.Shuffle(len(routers), func(i, j int) { routers[i], routers[j] = routers[j], routers[i] })
	return routers
}

// watch returns when the netDB no longer has a LeaseSet that was published: floodfills come and go. It
// asks another router than the one that published it, first after delay.
func (p *Publisher) watch(ctx context.Context, signed []byte, router any, delay time.Duration) {
	publisher, _ := router.(*Link)
	ls, _, err := i2p.ParseLeaseSet2(signed)
	for ; err == nil; delay = verifyInterval {
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}
		links := append(p.config.Endpoint.others(publisher), p.config.Endpoint.others(nil)...)
		if len(links) == 0 {
			continue
		}
		lookup, cancel := context.WithTimeout(ctx, lookupTimeout)
		found, err := links[0].router.FindLeaseSet(lookup, ls.Destination.Hash())
		cancel()
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, i2p.ErrNotFound):
			p.confirm(nil)
			return
		case err == nil:
			if p.confirm(found.Leases); found.Published.Before(ls.Published) {
				return
			}
		}
	}
}

// confirm records the leases that the netDB has, nil if it has no LeaseSet.
func (p *Publisher) confirm(leases []i2p.Lease) {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trackFindableLocked(now)
	if p.confirmed = leases; leases != nil {
		p.status.Found, p.status.Err = now, nil
	}
}
