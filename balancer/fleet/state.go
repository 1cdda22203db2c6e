package fleet

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A router's state has two parts: its contact, which follows from the reports, and its duty, which
// the leader assigns. Fleet.arrangeLocked updates both after every event.

// A contact records who has confirmed a router since it was last known to be down. A frontend that
// is only reconnecting does not change it, so the router keeps its lanes and leases meanwhile.
//
//	            the frontend reports "up"
//	contactNone -------------------------> contactFrontend
//	     |                                       |
//	     | the owner connects                    | the owner connects, or the router
//	     |                                       | has tunnels of an earlier leader
//	     v      the frontend reports "up"        v
//	contactOwner ------------------------> contactBoth
//
// Every state returns to contactNone when the frontend or the owner reports the router as down, when
// the frontend has been detached for longer than its grace, and when the router is removed. For a router
// that is awaited, the first two take effect when the wait ends.
type contact uint8

const (
	contactNone     contact = 0 // down, or still connecting
	contactFrontend contact = 1 // it can be a home router and build tunnels
	contactOwner    contact = 2 // visitors could be served through its leases
	contactBoth             = contactFrontend | contactOwner
)

// ready reports whether the router has been up since it was last known to be down.
func (r *router) ready() bool { return r.contact&contactFrontend != 0 }

// reached reports whether an owner has been connected to the router since it was last known to be
// down.
func (r *router) reached() bool { return r.contact&contactOwner != 0 }

// A duty is what the leader expects of a router.
//
//	          no longer known to be down              drained
//	dutyLost ----------------------------> dutyServing -------> dutyDrained
//	         <----------------------------   |   ^    <-------
//	                    down                 |   |     undrained, or all others are lost
//	            suspected for stallTimeout,  |   |
//	            while another router works   v   | responds again, or no other router works
//	                                       dutyStalled
//
//	            its machine stops, while
//	            another router works                  restartTimeout
//	dutyServing -----------------------> dutyStopping --------------> dutyStalled, or dutyLost if it is down
//	            <-----------------------
//	                it has restarted
//
// The drawing shows the usual transitions. The duty is recomputed each time, so any other can
// happen too: see Fleet.assignDutiesLocked for the precedence.
type duty uint8

const (
	dutyLost     duty = iota // its leases are unlisted as dead
	dutyServing              // it carries replies, and gets new leases once it is ready
	dutyDrained              // it keeps its leases until they expire, and gets no new ones
	dutyStalled              // its leases are unlisted, but keep receiving
	dutyStopping             // it keeps its leases while it is awaited, and gets no new ones
)

// inService reports whether the router has lanes. One that may be restarting keeps them, so that no lease moves.
func (r *router) inService() bool { return r.duty == dutyServing || r.duty == dutyStopping }

// takesLeases reports whether the router's tunnels may become new leases.
func (r *router) takesLeases() bool { return r.duty != dutyStopping }

// updateContactLocked applies the reports of a router's frontend and of the owner.
func (f *Fleet) updateContactLocked(r *router, now time.Time) {
	if !r.usable() {
		if r.awaited() {
			return
		}
		if f.mayHaveLeasesLocked(r, now) {
			r.displaced = true
		}
		f.noteLossLocked(r, now)
		r.contact = contactNone
		r.tunnels = nil
		return
	}

	if r.up() {
		r.contact |= contactFrontend
	}
	if r.ownerConnected() {
		r.contact |= contactOwner
	}
}

// mayHaveLeasesLocked reports whether the LeaseSet may list a router's tunnels. A new leader must
// assume so for a router that has not reported to it.
func (f *Fleet) mayHaveLeasesLocked(r *router, now time.Time) bool {
	newLeader := time.Since(f.startTime) < inheritedGrace
	if newLeader && !r.heard && !r.drained {
		return true
	}
	return slices.ContainsFunc(r.offeredLeases, func(l i2p.Lease) bool { return l.End.After(now) })
}

// assignDutiesLocked decides which routers serve. If all routers that are not drained are lost, the
// drained routers serve instead, until one of the others has tunnels again.
func (f *Fleet) assignDutiesLocked() {
	now := time.Now()
	replaceable := slices.ContainsFunc(f.routers, (*router).works)
	for _, r := range f.routers {
		r.drained = r.route.GetDrained() || f.config.Drained(r.name)
		r.updateStallTime(replaceable, now)
		r.noteReturn()
		r.duty = r.dutyUnlessDrained(replaceable, now)
	}

	available := func(r *router) bool { return !r.drained && r.inService() }
	recovered := func(r *router) bool { return available(r) && len(r.leases) > 0 }
	switch {
	case len(f.routers) > 0 && !slices.ContainsFunc(f.routers, available):
		f.useDrained = true
	case f.useDrained && slices.ContainsFunc(f.routers, recovered):
		f.useDrained = false
		f.relieveDrainedLocked()
	}

	for _, r := range f.routers {
		if r.inService() && r.drained && !f.useDrained {
			r.duty = dutyDrained
		}
	}
}

// relieveDrainedLocked moves the leases off the drained routers that have stood in, as after a cold start.
func (f *Fleet) relieveDrainedLocked() {
	hasStoodIn := func(r *router) bool { return r.drained && f.pool.listedOn(r) > 0 }
	if slices.ContainsFunc(f.routers, hasStoodIn) {
		f.pool.spreadUntil = f.config.Now().Add(spreadTime)
	}
}

// dutyUnlessDrained returns the duty that follows from a router's health. replaceable means that some router works.
func (r *router) dutyUnlessDrained(replaceable bool, now time.Time) duty {
	switch {
	case r.stallExpired(now):
		return dutyStalled
	case r.awaited() && (replaceable || !r.usable()):
		return dutyStopping
	case !r.usable():
		return dutyLost
	case r.stopping() && replaceable:
		return dutyStalled
	}
	return dutyServing
}
