package endpoint

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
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
		for _, publish := range p.publishFuncs() {
			p.mu.Lock()
			signed, leases := p.current, p.listed
			p.mu.Unlock()
			attempt, cancel := context.WithTimeout(ctx, publishTimeout)
			err := publish(attempt, signed)
			cancel()
			if ctx.Err() != nil {
				return
			}
			if err == nil {
				p.confirm(leases)
				p.watch(ctx, signed)
				failures = 0
				break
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

// publishFuncs returns those of the responsive routers, in random order.
func (p *Publisher) publishFuncs() (funcs []PublishFunc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, r := range p.routers {
		if !suspected(name) {
			funcs = append(funcs, r.publish)
		}
	}
	rand.Shuffle(len(funcs), func(i, j int) { funcs[i], funcs[j] = funcs[j], funcs[i] })
	return funcs
}

// watch returns when the netDB no longer has a LeaseSet that was published: floodfills come and go.
func (p *Publisher) watch(ctx context.Context, signed []byte) {
	ls, _, err := i2p.ParseLeaseSet2(signed)
	for err == nil {
		select {
		case <-ctx.Done():
			return
		case <-time.After(verifyInterval):
		}
		links := p.config.Endpoint.others(nil)
		if len(links) == 0 {
			continue
		}
		switch found, err := links[0].router.FindLeaseSet(ctx, ls.Destination.Hash()); {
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
