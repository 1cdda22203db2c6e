package fleet

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/mimic"
)

// A new leader rebuilds the pool from the routers' reports. The IDs of the earlier leader's orders
// and the schedule are all the state that a lane needs.

// An order ID has the slot's end in Unix seconds, this flag, and the lane in its lowest byte. Later
// releases must be able to read it.
const unscheduledFlag = 1 << 8

func (s *slot) id() uint64 {
	id := uint64(s.End.Unix())<<16 | uint64(s.Lane)
	if !s.scheduled() {
		id |= unscheduledFlag
	}
	return id
}

// parseID is the inverse of slot.id. It returns nil for an invalid ID.
func (p *pool) parseID(id uint64) *slot {
	lane := int(byte(id))
	end := time.Unix(int64(id>>16), 0)
	s := &slot{Slot: mimic.Slot{Lane: lane, End: end}}
	if id&unscheduledFlag == 0 {
		s.Slot = p.schedule.Slot(lane, end)
	}
	if id == 0 || lane >= i2p.MaxLeases || s.id() != id {
		return nil
	}
	return s
}

// inherited reports whether an earlier leader has ordered the slot's tunnel.
func (s *slot) inherited() bool { return len(s.builds) > 0 && s.builds[0].order == nil }

// inheritLocked takes over the tunnels that an earlier leader has ordered from a router.
func (f *Fleet) inheritLocked(r *router, now time.Time) {
	p := &f.pool
	// A lease that returns to the LeaseSet shows that its router has. Only a site that is short of leases takes it back.
	isWithdrawn := f.currentLeaseSet != nil && p.listed() >= minLeases

	for _, s := range p.claims(r, now) {
		if !p.inherited { // this is no cold start after all
			p.inherited = true
			p.spreadUntil = time.Time{}
		}
		r.contact = contactBoth
		r.listedUntil = later(r.listedUntil, s.End)

		l := &p.lanes[s.Lane]
		listed := !s.ListAt.After(now)
		switch {
		case !listed && p.winsNext(s.Lane, r):
			s.builds = []build{{router: r}}
			l.next = s
		case listed && !isWithdrawn && f.winsCurrentLocked(s, r):
			lease, _ := r.supplied(s.id())
			s.assign(r, lease)
			l.current = s
			if l.next != nil && !l.next.inherited() {
				l.next = nil // this leader decided it while the lane appeared vacant
			}
			f.plan.Inherit([]i2p.Lease{s.lease})
		}
	}
}

// plausible reports whether an earlier leader can have ordered a slot that is still of use.
func (p *pool) plausible(s *slot, now time.Time) bool {
	orderedInFuture := s.OrderAt().After(now.Add(mimic.Lead))
	return s.Lane < len(p.lanes) && s.End.After(now) && !orderedInFuture
}

// winsNext reports whether a router's inherited tunnel becomes a lane's next slot.
func (p *pool) winsNext(lane int, r *router) bool {
	rival := p.lanes[lane].next
	if rival == nil || !rival.inherited() {
		return true
	}
	return r == p.home(lane)
}

// winsCurrentLocked reports whether a router's inherited slot becomes its lane's lease. A conflict arises if the router
// has been away while its lane was filled again, or if it is faulty.
func (f *Fleet) winsCurrentLocked(s *slot, r *router) bool {
	p := &f.pool
	rival := p.lanes[s.Lane].current
	switch {
	case rival == nil:
		return true
	case p.wouldShorten(s):
		return false
	case rival.unordered:
		return true
	case f.isSignedLocked(rival.lease): // visitors may have it already
		return false
	case s.End.After(p.expiry()): // the earlier leader's LeaseSet has lasted that long
		return true
	}
	return r == p.home(s.Lane) && rival.router != r // so that a faulty router cannot claim the others' lanes
}

// claims returns the slots that a router's tunnels were ordered for, those that end last first. In another order, each
// could extend the LeaseSet, and so win its lane.
func (p *pool) claims(r *router, now time.Time) (claims []*slot) {
	for _, t := range r.tunnels {
		if s := p.parseID(t.Order); s != nil && p.plausible(s, now) {
			claims = append(claims, s)
		}
	}
	slices.SortStableFunc(claims, func(a, b *slot) int { return b.End.Compare(a.End) })
	return claims
}
