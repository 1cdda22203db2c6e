package leaseplan

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/mimic"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// The delay after a failed publication doubles between these bounds. Routers retry with their own
	// backoff, so an attempt that fails quickly has sent nothing.
	minPublishDelay = 50 * time.Millisecond
	maxPublishDelay = 2 * time.Second
	// A warning is logged after warnAfter failures, once they have lasted for warnDelay. At startup there
	// may be no tunnel yet, and a lost build takes 10 s to notice.
	warnAfter = 7
	warnDelay = 30 * time.Second
	// verifyInterval is how often a lookup checks that the netDB still has the LeaseSet, as in
	// i2pd.
	verifyInterval = 100 * time.Second
	// crossCheckDelay is how soon another router looks up a new LeaseSet, if the previous one in
	// the netDB would expire before verifyInterval has passed. The early check guards against a faulty
	// router that falsely confirms the new LeaseSet.
	crossCheckDelay = 10 * time.Second
	// Another router checks the publisher at random intervals between these bounds, so that its
	// lookups resemble those of visitors.
	minAuditInterval = 20 * time.Second
	maxAuditInterval = 180 * time.Second
	// presumeTimeout bounds the lookup that may save a publication.
	presumeTimeout = 8 * time.Second
	// publishTimeout is how long one router may try to publish before the next router is used.
	publishTimeout = time.Minute
	lookupTimeout  = time.Minute
	// unconfirmedTimeout is how long publications may remain unconfirmed before a lookup checks whether
	// visitors still find an earlier LeaseSet.
	unconfirmedTimeout = 45 * time.Second
	// deletionMargin is how long before its expiry a LeaseSet must be replaced. i2pd's floodfills delete it from 51 s
	// before, and a store takes a few seconds.
	deletionMargin = 55 * time.Second
)

// A publication schedules when LeaseSets are stored at floodfills. Storing each LeaseSet
// immediately would distinguish the site from sites on i2pd.
type publication struct {
	last, next    *Signed // the last published LeaseSet and the pending one
	sentAt, dueAt time.Time
}

// begin returns how long to wait before publishing ls. If the result is 0, ls is recorded as
// published. Unlike i2pd, it does not wait if floodfills could delete the last LeaseSet meanwhile.
// date is Config.Now.
func (p *publication) begin(ls *Signed, urgent bool, now, date time.Time) time.Duration {
	if ls != p.next {
		p.next = ls
		p.dueAt = now.Add(mimic.PublishIn(p.sentAt, now))
	}
	wait := p.dueAt.Sub(now)
	leavesGap := p.last != nil && p.last.Expires.Before(date.Add(wait+deletionMargin))
	if wait > 0 && !urgent && !leavesGap {
		return wait
	}
	p.last = ls
	p.sentAt = now
	return 0
}

// A failureStreak counts consecutive failures to publish.
type failureStreak struct {
	count  int
	since  time.Time
	warned bool
}

// add counts a failure. It reports true once, when the streak deserves a warning.
func (s *failureStreak) add() (warn bool) {
	if s.count == 0 {
		s.since = time.Now()
	}
	s.count++
	warn = !s.warned && s.count >= warnAfter && time.Since(s.since) >= warnDelay
	s.warned = s.warned || warn
	return warn
}

// publish tries the routers in turn until one publishes the current LeaseSet, and repeats this
// whenever the netDB loses it. If presumed is set, it first checks whether that is necessary.
func (p *Plan) publish(ctx context.Context, presumed bool) {
	if presumed {
		p.adopt(ctx)
	}
	var failures failureStreak
	for ctx.Err() == nil && !p.Retired() {
		for _, router := range p.responsiveRouters() {
			now := p.config.Now()
			p.mu.Lock()
			r := p.routers[router]
			signed := p.current
			leases := p.listed
			if r == nil {
				p.mu.Unlock()
				continue
			}
			publish := r.publish
			expiring := !p.anyLiveLocked(p.confirmed, now.Add(verifyInterval))
			p.publisher = router
			if p.lookUpAt.IsZero() {
				p.lookUpAt = time.Now().Add(unconfirmedTimeout)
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
				p.netDB.Stored = signed
				p.netDB.StoredBy = router
				p.netDB.StoredAt = now
				p.lookUpAt = time.Time{}
				if soon := time.Now().Add(crossCheckDelay); expiring || p.auditAt.Before(soon) {
					p.auditAt = soon
				}
				p.mu.Unlock()
				p.confirm(leases, router)
				if p.watch(ctx, signed.LeaseSet2, router); ctx.Err() != nil || p.Retired() {
					return
				}
				failures = failureStreak{}
				continue
			}
			p.mu.Lock()
			p.netDB.Err = err
			p.netDB.By = router
			p.netDB.At = now
			p.mu.Unlock()
			if failures.add() {
				p.config.Log.Warn("LeaseSet not published yet, retrying", "err", err)
			}
		}
		retry.Sleep(ctx, min(minPublishDelay<<min(failures.count, 10), maxPublishDelay))
	}
}

// lookUpIfDueLocked takes the place of watch while no publication is confirmed. Otherwise the last
// confirmation would stand until its leases have expired.
func (p *Plan) lookUpIfDueLocked(ctx context.Context, now time.Time) {
	if p.lookUpAt.IsZero() || now.Before(p.lookUpAt) || p.retired {
		return
	}
	next := now.Add(lookupTimeout)
	p.lookUpAt = next
	destination := p.current.Destination.Hash()
	publisher := p.publisher
	go func() {
		ctx, cancel := context.WithDeadline(ctx, next)
		defer cancel()
		found, by, err := p.config.Find(ctx, destination, publisher, false)
		date := p.config.Now()
		p.mu.Lock()
		defer p.mu.Unlock()
		publishErr := p.netDB.Err
		switch {
		case !p.lookUpAt.Equal(next): // a publication was confirmed meanwhile
		case err == nil:
			p.confirmLocked(found.Leases, by, date)
		case errors.Is(err, i2p.ErrNotFound):
			p.confirmLocked(nil, by, date)
		}
		p.netDB.Err = publishErr
	}()
}

// adopt looks up the Destination. If the netDB has an equivalent of the current LeaseSet, adopt
// treats that as published, and blocks for as long as the netDB keeps it.
func (p *Plan) adopt(ctx context.Context) {
	routers := p.responsiveRouters()
	if len(routers) == 0 {
		return
	}
	p.mu.Lock()
	signed := p.current
	p.mu.Unlock()
	lookupCtx, cancel := context.WithTimeout(ctx, presumeTimeout)
	found, by, err := p.config.Find(lookupCtx, signed.Destination.Hash(), routers[0], false)
	cancel()
	if errors.Is(err, i2p.ErrNotFound) {
		p.confirm(nil, by)
	}
	now := p.config.Now()
	if err != nil || ctx.Err() != nil || !equivalent(found, signed.LeaseSet2, now) {
		return
	}
	p.mu.Lock()
	p.netDB.Stored = signed
	p.netDB.StoredBy = by
	p.netDB.StoredAt = found.Published
	p.publisher = by
	p.lookUpAt = time.Time{}
	if p.publication.last == signed {
		p.publication.sentAt = time.Now().Add(min(found.Published.Sub(now), 0))
	}
	if p.auditAt.IsZero() {
		p.auditAt = time.Now().Add(crossCheckDelay)
	}
	p.mu.Unlock()
	p.confirm(found.Leases, by)
	p.watch(ctx, found, by)
}

// equivalent reports whether two LeaseSets differ only in their dates and expired leases.
func equivalent(a, b *i2p.LeaseSet2, now time.Time) bool {
	unexpired := func(ls *i2p.LeaseSet2) []i2p.Lease {
		return slices.DeleteFunc(slices.Clone(ls.Leases), func(l i2p.Lease) bool { return !l.End.After(now) })
	}
	sameLease := func(a, b i2p.Lease) bool { return a.SameTunnel(b) && a.End.Unix() == b.End.Unix() }
	sameKey := func(a, b i2p.EncryptionKey) bool { return a.Type == b.Type && bytes.Equal(a.Key, b.Key) }
	return a.Flags == b.Flags && maps.Equal(a.Options, b.Options) && slices.EqualFunc(a.Keys, b.Keys, sameKey) &&
		slices.EqualFunc(unexpired(a), unexpired(b), sameLease)
}

// responsiveRouters returns the routers that are not suspected, in the order in which they should
// try to publish. The last publisher comes first: a floodfill would notice if the stores alternated
// between several routers' tunnels and netDBs.
func (p *Plan) responsiveRouters() []any {
	p.mu.Lock()
	defer p.mu.Unlock()
	compare := p.config.Compare
	if compare == nil {
		compare = func(a, b any) int { return p.routers[a].order - p.routers[b].order }
	}
	routers := slices.DeleteFunc(slices.SortedFunc(maps.Keys(p.routers), compare), p.config.Suspected)
	i := max(slices.Index(routers, p.publisher), 0)
	return slices.Concat(routers[i:], routers[:i])
}

// watch blocks until the netDB no longer has the published LeaseSet, which happens as floodfills
// join and leave. The publisher looks it up regularly, as a lone router would. Other routers audit
// the publisher, which could lie.
func (p *Plan) watch(ctx context.Context, ls *i2p.LeaseSet2, publisher any) {
	for verifyAt := time.Now().Add(verifyInterval); ; {
		p.mu.Lock()
		at := verifyAt
		audit := len(p.routers) > 1 && p.auditAt.Before(verifyAt)
		if audit {
			at = p.auditAt
		}
		p.mu.Unlock()
		if !retry.Sleep(ctx, time.Until(at)) {
			return
		}
		lookupCtx, cancel := context.WithTimeout(ctx, lookupTimeout)
		found, by, err := p.config.Find(lookupCtx, ls.Destination.Hash(), publisher, audit)
		cancel()
		missing := errors.Is(err, i2p.ErrNotFound) || (err == nil && found.Published.Before(ls.Published))
		if ctx.Err() != nil {
			return
		}
		if !audit {
			verifyAt = time.Now().Add(verifyInterval)
		} else if p.forgives(found, err, missing) {
			continue
		}
		if err == nil {
			p.confirm(found.Leases, by)
		} else if missing {
			p.confirm(nil, by)
		}
		if missing {
			return
		}
	}
}

// forgives schedules the next audit, and reports whether this one's miss is ignored. One lookup in
// fifty misses a LeaseSet that the publisher's own lookup would find, and a store that followed only
// such a miss would show that there are several routers. So it takes two misses in a row.
func (p *Plan) forgives(found *i2p.LeaseSet2, err error, missing bool) bool {
	now := p.config.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.auditAt = time.Now().Add(minAuditInterval + rand.N(maxAuditInterval-minAuditInterval))
	if !missing || p.auditMissed {
		p.auditMissed = p.auditMissed && err != nil && !missing
		return false
	}
	p.auditMissed = true
	if err != nil || !p.anyLiveLocked(found.Leases, now.Add(maxAuditInterval+lookupTimeout)) {
		p.auditAt = time.Now() // visitors may depend on the answer
	}
	return true
}

// confirm records the leases that a router found in the netDB. leases is nil if it found no
// LeaseSet.
func (p *Plan) confirm(leases []i2p.Lease, by any) {
	now := p.config.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.confirmLocked(leases, by, now)
}

func (p *Plan) confirmLocked(leases []i2p.Lease, by any, now time.Time) {
	p.trackFindableLocked(now)
	p.confirmed = leases
	p.netDB.By = by
	p.netDB.At = now
	p.netDB.Misses++
	if leases != nil {
		p.netDB.Found = now
		p.netDB.Err = nil
		p.netDB.Misses = 0
	}
}
