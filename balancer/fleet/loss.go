package fleet

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

// Leases leave the LeaseSet all the time, and idle visitors need not learn of that. They must if a router
// is lost with all of its leases. An owner cannot distinguish the two: it may have been appointed after the
// loss, and a lease that died young looks like one that was renewed early. So the leader numbers the losses,
// and sends the latest number with the first LeaseSet that reflects it.

const (
	// overuseTime is how long after its end a visitor may still use a lease.
	overuseTime = time.Minute
	// announceTimeout is how long an owner must outlive the order to announce a loss. If it does not, its
	// successor gets that order too.
	announceTimeout = 15 * time.Second
)

// A loss stands for the routers that were lost since an owner last announced one.
type loss struct {
	number  uint64      // starts at a random value, so that it differs from those of earlier leaders
	pending bool        // no owner is known to have announced it
	leases  []i2p.Lease // those that visitors may hold
}

// NoteUnknownLoss records that a machine was lost before it could report to this leader. Visitors may hold
// its leases, even if the last LeaseSet had none.
func (f *Fleet) NoteUnknownLoss() { f.update(func() { f.addLossLocked(nil) }) }

// trackHeld records the leases that are being listed, and forgets those that no visitor uses any more.
func (r *router) trackHeld(listed []i2p.Lease, now time.Time) {
	margin := overuseTime
	if r.drained { // a drain is complete when the leases end, and nothing may show after it
		margin = 0
	}
	r.heldLeases = slices.DeleteFunc(r.heldLeases, func(l i2p.Lease) bool {
		return now.Sub(l.End) >= margin || slices.ContainsFunc(listed, l.SameTunnel)
	})
	r.heldLeases = append(r.heldLeases, listed...)
}

// noteLossLocked records that a router's leases are dead, or soon will be. That is no loss if no visitor can
// hold one.
func (f *Fleet) noteLossLocked(r *router, now time.Time) {
	r.trackHeld(nil, now)
	hasUnknownLeases := r.inheritedWait && !r.heard && !r.drained
	if len(r.heldLeases) > 0 || hasUnknownLeases {
		f.addLossLocked(r.heldLeases)
	}

	// A lease stays in the LeaseSet after its end, until something else changes.
	isStale := func(l i2p.Lease) bool { return !l.End.After(now) && f.isSignedLocked(l) }
	if slices.ContainsFunc(r.heldLeases, isStale) {
		f.plan.Invalidate()
		f.renewalUrgent = true
	}
	r.heldLeases = nil
	r.inheritedWait = false
}

func (f *Fleet) addLossLocked(leases []i2p.Lease) {
	f.loss.number++
	f.loss.pending = true
	f.loss.leases = append(f.loss.leases, leases...)
}

// hasLostAll reports whether a router with listed leases reports none of its earlier tunnels. The router or
// its edge has then restarted, possibly without ever being reported as down.
func (r *router) hasLostAll(reported []tunnel.Supplied, now time.Time) bool {
	isUnexpired := func(l i2p.Lease) bool { return l.End.After(now) }
	isKept := func(t tunnel.Supplied) bool { return r.has(t.Lease) }
	return slices.ContainsFunc(r.offeredLeases, isUnexpired) && !slices.ContainsFunc(reported, isKept)
}

// passLossLocked gives the pending loss to the owner, once the owner's LeaseSet lacks the lost leases.
func (f *Fleet) passLossLocked(o *Owner) {
	switch {
	case !f.loss.pending:
	case o.lastLoss == f.loss.number:
		if time.Since(o.lastLossAt) >= announceTimeout {
			f.loss = loss{number: f.loss.number}
		}
	case o.leaseSet != nil && !f.listsLostLeaseLocked():
		o.lastLoss = f.loss.number
		o.lastLossAt = time.Now()
	}
}

// listsLostLeaseLocked reports whether the current LeaseSet has a lease of the pending loss. One that the
// pool lists again does not count, since its router has returned with it.
func (f *Fleet) listsLostLeaseLocked() bool {
	return slices.ContainsFunc(f.loss.leases, func(l i2p.Lease) bool { return f.isSignedLocked(l) && !f.pool.lists(l) })
}

// isSignedLocked reports whether the current LeaseSet has a lease.
func (f *Fleet) isSignedLocked(l i2p.Lease) bool {
	return f.currentLeaseSet != nil && slices.ContainsFunc(f.currentLeaseSet.Leases, l.SameTunnel)
}
