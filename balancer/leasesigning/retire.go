package leasesigning

import (
	"context"
	"time"
)

// Another program can take over a Destination, on other routers and with another key, without any
// visitor noticing:
//
//	publishing --Retire--> serving its visitors
//
// The successor builds its tunnels before it asks this balancer to retire. From then on only the
// successor publishes. This balancer's routers receive per-router LeaseSets for as long as they
// run, so a visitor stays with them as long as it returns within their lifetime. After a longer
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

// Retire records that a successor publishes a LeaseSet, for which it proposes the date published. It returns
// that or a later date, which the successor must use. renew reports whether the per-router LeaseSets must be
// renewed now. The caller must have the turn, which ensures that all LeaseSets in progress are older.
func (i *Issuer) Retire(published time.Time) (granted time.Time, renew bool) {
	next := time.Unix(int64(i.Issued().LastPublished), 0).Add(time.Second)

	i.mu.Lock()
	defer i.mu.Unlock()

	mustBeOlder := i.keepsPublishingLocked()
	if mustBeOlder {
		next = next.Add(retiredDateLag)
	}

	first := i.successorDate.IsZero()
	if first {
		i.cfg.Log.Info("successor took over publishing; still serving current visitors")
	}

	i.successorDate = later(published.Truncate(time.Second), next)
	return i.successorDate, first || !mustBeOlder
}

// Retired reports whether Retire was called.
func (i *Issuer) Retired() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return !i.successorDate.IsZero()
}

// keepsPublishingLocked reports whether any planner has set Routers.KeepPublishing.
func (i *Issuer) keepsPublishingLocked() bool {
	for _, routers := range i.routers {
		if routers.KeepPublishing {
			return true
		}
	}
	return false
}

// Earliest returns the earliest published date for the next LeaseSet. The actual date is
// always at least one second after the last.
func (i *Issuer) Earliest(now time.Time) time.Time {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.earliestLocked(now)
}

func (i *Issuer) earliestLocked(now time.Time) time.Time {
	date := i.clock.at(now)
	switch {
	case i.successorDate.IsZero():
		return later(date, i.grantedDate)
	case i.keepsPublishingLocked():
		return earlier(date, i.successorDate.Add(-retiredDateLag))
	}
	return later(date, i.successorDate.Add(2*time.Second)) // the successor's fallback is one second newer
}

// RetirePredecessor asks the program that previously served the Destination to stop publishing. The caller must
// have the turn, and is about to issue a published LeaseSet. An unresponsive predecessor does not block the
// site: the call is repeated before the next LeaseSet.
func (i *Issuer) RetirePredecessor(ctx context.Context, now time.Time) {
	if i.cfg.Predecessor == nil {
		return
	}

	_, published := i.Issued().Next(i.Earliest(now))
	granted, err := i.cfg.Predecessor(ctx, time.Unix(int64(published), 0))
	if err != nil {
		i.cfg.Log.Warn("cannot retire the previous publisher", "err", err)
		return
	}

	i.mu.Lock()
	defer i.mu.Unlock()
	i.grantedDate = granted
}
