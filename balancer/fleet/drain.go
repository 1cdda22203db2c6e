package fleet

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Stock routers cache a LeaseSet until it expires, even if none of its leases works. A browser
// publishes no LeaseSet, so once an idle browser's own leases have expired, we cannot send it a
// newer LeaseSet. A drained router is therefore needed until every lease that was ever listed for
// it has expired.

// trackListed extends listedUntil to cover the leases that are about to be listed. It also covers
// the first leases that a router reports, since an earlier leader may have listed them.
func (r *router) trackListed(leases []i2p.Lease, now time.Time) {
	if r.listedUntil.IsZero() {
		leases = slices.Concat(leases, r.leases)
	}
	for _, l := range leases {
		if l.End.After(r.listedUntil) && l.End.Sub(now) <= i2p.MaxLeaseSetLife { // the plan lists no later ones
			r.listedUntil = l.End
		}
	}
}

// drainUntilMsLocked returns the time until which visitors may hold a lease of a drained router, in
// Unix milliseconds. It returns 0 if the router is not drained, or can already be stopped.
func (f *Fleet) drainUntilMsLocked(r *router, now time.Time) int64 {
	until := r.listedUntil
	if until.IsZero() { // the router has not reported its leases to this leader yet
		until = now.Add(i2p.MaxLeaseSetLife - time.Since(f.startTime))
	}

	isLost := !r.usable() && !r.ownerConnected()
	if !r.drained || isLost || !now.Before(until) {
		return 0
	}
	return until.UnixMilli()
}
