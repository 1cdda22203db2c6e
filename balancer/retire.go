package balancer

import (
	"context"
	"slices"
	"time"
)

// Another program can take over a Destination, on other routers and with another key, without any
// visitor noticing:
//
//	publishing --Retire--> serving its visitors
//
// The successor builds its tunnels before it asks this balancer to retire. From then on only the
// successor publishes. This balancer's routers receive per-router LeaseSets for as long as they
// run, so a visitor stays with them as long as it returns within Policy.OwnLife. After a longer
// pause, the visitor looks up the Destination in the netDB and finds the successor.
//
// A visitor follows the newest LeaseSet that it sees. If it looks up the Destination while it still
// has a stream to this program, the per-router LeaseSet has to be newer than the successor's, or
// the stream's packets go to the successor, which does not know the stream. The successor therefore
// reports the date of each LeaseSet that it publishes, and this balancer dates its next LeaseSets
// later.
//
// A router that both serves and publishes will publish every LeaseSet that it gets: i2pd does so
// even after the session's options change. Its LeaseSets have to be older than the successor's, so
// that floodfills refuse them.

// retiredDateLag is how far the LeaseSets of a router that cannot stop publishing are dated before
// the successor's LeaseSet. Each LeaseSet that is issued until the successor publishes again needs
// a distinct date in that span.
const retiredDateLag = 30 * time.Second

// Retire stops publishing, so that another program can take over the Destination. published is the
// date that the successor proposes for its next LeaseSet. Retire returns that or a later date,
// which the successor must use. The successor calls it before each LeaseSet. Only a restart makes
// the Balancer publish again.
func (b *Balancer) Retire(published time.Time) time.Time {
	if own := b.fleet.Load(); own != nil {
		defer own.Retire()
	}

	b.issueMu.Lock() // ensures that any LeaseSet being issued is older
	defer b.issueMu.Unlock()

	b.mu.Lock()
	defer b.mu.Unlock()

	next := time.Unix(int64(b.issued().LastPublished), 0).Add(time.Second)
	mustBeOlder := b.publishesAnywayLocked()
	if mustBeOlder {
		next = next.Add(retiredDateLag)
	}
	if b.successorDate.IsZero() {
		b.log.Info("successor took over publishing; still serving current visitors")
	}
	if b.successorDate.IsZero() || !mustBeOlder {
		b.renewAllLocked()
	}

	b.successorDate = later(published.Truncate(time.Second), next)
	b.merged = nil
	b.netDB = netDB{}
	b.wake()
	return b.successorDate
}

// Retired reports whether another program publishes the Destination's LeaseSets: see Retire.
func (b *Balancer) Retired() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.successorDate.IsZero()
}

// publishesAnywayLocked reports whether a serving router publishes every LeaseSet that it gets.
func (b *Balancer) publishesAnywayLocked() bool {
	return b.countLocked(func(f *frontend) bool { return f.member && f.publisher }) > 0
}

// earliestDateLocked returns the earliest published date for the next LeaseSet. The actual date is
// always at least one second after the last.
func (b *Balancer) earliestDateLocked(now time.Time) time.Time {
	date := b.dateLocked(now)
	switch {
	case b.successorDate.IsZero():
		return later(date, b.grantedDate)
	case b.publishesAnywayLocked():
		return earlier(date, b.successorDate.Add(-retiredDateLag))
	}
	return later(date, b.successorDate.Add(2*time.Second)) // the successor's fallback is one second newer
}

// retirePredecessor asks the program that previously served the Destination to stop publishing, if
// pending includes a published LeaseSet. An unresponsive predecessor does not block the site: the
// call is repeated before the next LeaseSet.
func (b *Balancer) retirePredecessor(ctx context.Context, pending []pendingLeaseSet, now time.Time) {
	if b.cfg.Predecessor == nil || !slices.ContainsFunc(pending, pendingLeaseSet.merged) {
		return
	}
	b.mu.Lock()
	_, published := b.issued().Next(b.earliestDateLocked(now))
	b.mu.Unlock()
	granted, err := b.cfg.Predecessor(ctx, time.Unix(int64(published), 0))
	if err != nil {
		b.log.Warn("cannot retire the previous publisher", "err", err)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.grantedDate = granted
}
