package ratchet

import "time"

// A withholding is a period in which peers are not sent the local LeaseSet.
type withholding struct{ from, until time.Time }

// Withhold stops bundling the local LeaseSet. A peer gets it again once that peer has sent a message after until,
// or has been invited after from. It replaces an earlier call.
func (s *Sessions) Withhold(from, until time.Time) { s.withholding.Store(&withholding{from, until}) }

// Invite exempts the peer from an earlier call of Sessions.Withhold.
func (x *Session) Invite() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.invitedAt = time.Now()
}

// Withheld reports whether the peer must not be sent any local LeaseSet.
func (x *Session) Withheld() bool {
	if x.sessions.withholding.Load() == nil {
		return false
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.isWithheld(time.Now())
}

func (x *Session) isWithheld(now time.Time) bool {
	w := x.sessions.withholding.Load()
	switch {
	case w == nil, x.invitedAt.After(w.from):
		return false
	case x.receivedAt.IsZero(): // the session may still answer an anonymous message from that period
		return now.Before(w.until.Add(idleTimeout))
	}
	return !x.receivedAt.After(w.until)
}

// leaseSetToBundle returns the local LeaseSet, or nil if there is none for this peer.
func (x *Session) leaseSetToBundle(now time.Time) *ownLeaseSet {
	if x.isWithheld(now) {
		return nil
	}
	return x.sessions.leaseSet.Load()
}
