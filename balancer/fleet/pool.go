package fleet

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/mimic"
)

// The leader keeps one logical tunnel pool for the Destination. A mimic.Schedule decides when each
// lease is listed and when it ends, and the routers build the tunnels in advance (see supply.go).
// The LeaseSet leaves the schedule only after a failure, at a cold start, or on a fast drain.
// DESIGN.md explains the rules.

const (
	// minLeases is the number of live leases below which spare tunnels are listed immediately.
	minLeases = 2
	// connectGrace is how long a new Fleet waits for routers that are connecting, which may have
	// tunnels from before a restart.
	connectGrace = time.Second
	// spreadTime is how long after a cold start leases are moved to their home routers without waiting
	// for the schedule.
	spreadTime = 2 * time.Minute
	// unscheduledTimeout is how long an unscheduled slot waits for a tunnel before it is dated again.
	unscheduledTimeout = 2 * time.Minute
	// tickMargin is how far apart the ends of leases that are renewed together can be.
	tickMargin = 15 * time.Second
	// lastLeaseAdvance is how much earlier the last lease of a LeaseSet is renewed. i2pd's floodfills delete
	// a LeaseSet from 51 s before it expires, and a publication may be delayed by 30 s.
	lastLeaseAdvance = 75 * time.Second
)

// A pool is the state of the logical tunnel pool. Fleet.mu guards it.
type pool struct {
	schedule *mimic.Schedule
	lanes    []lane
	homes    []*router // lane i belongs to homes[i%len(homes)]
	// started means that the owner and its routers have reported, so that a lane without a tunnel
	// is really vacant. inherited means that a router had tunnels from an earlier leader.
	started, inherited bool
	spreadUntil        time.Time
	wakeAt             time.Time // the next event, by Config.Now
}

// A lane holds one place in the LeaseSet.
type lane struct {
	current *slot // the listed lease, or nil during a gap
	next    *slot // its successor, once that is decided

	// gateways are the next tunnel's possible gateways, as named by a router. They are replaced at
	// sampleAt.
	gateways     []i2p.Hash
	gatewaysFrom *router
	sampleAt     time.Time
}

// A slot is a mimic.Slot and its tunnel.
type slot struct {
	mimic.Slot
	// router and lease are set once the slot is listed.
	router *router
	lease  i2p.Lease
	// unordered means that the router built the tunnel by itself, as a spare.
	unordered bool

	keepGateway bool // the tunnel should have its predecessor's gateway
	move        bool // the predecessor works, but is not on the lane's home router
	builds      []build
	backupAt    time.Time // when one more router gets the order
	giveUpAt    time.Time // for an unscheduled slot
}

func (s *slot) scheduled() bool { return !s.ListAt.IsZero() }

// stale reports whether a lane's next slot can no longer be listed: its tunnel is overdue, or the
// clock was corrected.
func (s *slot) stale(now time.Time) bool {
	ended := !s.End.After(now)
	tooFarAhead := s.End.Sub(now) > 2*i2p.MaxLeaseSetLife
	overdue := !s.scheduled() && now.After(s.giveUpAt)
	return ended || tooFarAhead || overdue
}

// covered reports whether the lane has a lease, or gets one as soon as a tunnel is built.
func (l *lane) covered() bool { return l.current != nil || l.hurrying() }

// hurrying reports whether the lane lists its next tunnel as soon as any router has built it.
func (l *lane) hurrying() bool { return l.next != nil && !l.next.scheduled() && !l.next.move }

// wakeFor makes sure that Step runs at t, if that is in the future.
func (p *pool) wakeFor(t, now time.Time) {
	if t.After(now) && t.Before(p.wakeAt) {
		p.wakeAt = t
	}
}

// spreading reports whether gaps are filled, and leases moved to their homes, ahead of the schedule.
func (p *pool) spreading(now time.Time) bool { return now.Before(p.spreadUntil) }

func (p *pool) home(lane int) *router {
	if len(p.homes) == 0 {
		return nil
	}
	return p.homes[lane%len(p.homes)]
}

// floor is the number of leases that the schedule's gaps must leave.
func (p *pool) floor() int { return min(len(p.lanes), max(3, len(p.lanes)/2+1)) }

func (p *pool) count(match func(*lane) bool) (n int) {
	for i := range p.lanes {
		if match(&p.lanes[i]) {
			n++
		}
	}
	return n
}

func (p *pool) listed() int { return p.count(func(l *lane) bool { return l.current != nil }) }

func (p *pool) listedOn(r *router) int {
	return p.count(func(l *lane) bool { return l.current != nil && l.current.router == r })
}

// expiry returns when the last listed lease ends, or the zero time.
func (p *pool) expiry() (end time.Time) {
	for _, l := range p.lanes {
		if l.current != nil {
			end = later(end, l.current.End)
		}
	}
	return end
}

// wouldShorten reports whether the LeaseSet would expire sooner if s replaced the lease of its lane.
func (p *pool) wouldShorten(s *slot) bool {
	end := s.End
	for i, l := range p.lanes {
		if i != s.Lane && l.current != nil {
			end = later(end, l.current.End)
		}
	}
	return end.Before(p.expiry())
}

// leases returns a router's listed leases.
func (p *pool) leases(r *router) (leases []i2p.Lease) {
	for _, l := range p.lanes {
		if l.current != nil && l.current.router == r {
			leases = append(leases, l.current.lease)
		}
	}
	return leases
}

// advanceLocked brings the pool up to date with the time and the routers' reports.
func (f *Fleet) advanceLocked(now time.Time) {
	p := &f.pool
	p.wakeAt = now.Add(stepInterval)

	starting := !p.started
	if starting {
		if !f.canSignLocked() {
			return
		}
		if wait := f.connectWaitLocked(); wait > 0 {
			p.wakeFor(now.Add(wait), now)
			return
		}
		p.started = true
	}

	for _, r := range f.routers {
		if !r.heard && r.ready() {
			r.heard = true
			f.inheritLocked(r, now)
		}
	}
	if starting { // unless something has failed, the previous leader has published these leases
		f.plan.Presume(p.inherited && f.takeover == nil && !slices.ContainsFunc(f.routers, (*router).mayHaveDeadLeases))
	}

	for i := range p.lanes {
		p.dropStaleNext(i, now)
	}
	f.expireLocked(now)

	coldStart := !p.inherited && f.currentLeaseSet == nil
	if coldStart {
		p.spreadUntil = now.Add(spreadTime)
	}
	for i := range p.lanes {
		p.listNext(i, now)
	}

	for i := range p.lanes {
		next, decideAt := p.decide(i, now)
		p.lanes[i].next = next
		p.wakeFor(decideAt, now)
	}

	p.keepFloor(now)
	p.keepExpiry(now)
	f.listSparesLocked(now)

	for i := range p.lanes {
		f.orderLocked(i, now)
	}
}

// mayHaveDeadLeases reports whether the previous leader's last LeaseSet may list a router that has failed.
func (r *router) mayHaveDeadLeases() bool {
	return !r.usable() && !r.drained && !r.awaited() && !r.route.GetUnlisted()
}

// connectWaitLocked returns how much longer a new Fleet waits for routers that are connecting or restarting.
func (f *Fleet) connectWaitLocked() (wait time.Duration) {
	for _, r := range f.routers {
		switch {
		case r.ready():
		case r.awaited():
			wait = max(wait, time.Until(r.awaitedUntil))
		case r.usable():
			wait = max(wait, connectGrace-time.Since(f.startTime))
		}
	}
	return wait
}

// dropStaleNext gives up a lane's next slot if that is stale. A lane that needed it gets another.
func (p *pool) dropStaleNext(i int, now time.Time) {
	l := &p.lanes[i]
	s := l.next
	if s == nil || !s.stale(now) {
		return
	}
	l.next = nil
	if !s.move {
		p.hurry(i, now)
	}
}

// A fate is what has become of a listed lease.
type fate int

const (
	leaseAlive fate = iota
	leaseEnded      // as scheduled
	leaseDied       // with its tunnel or its router, or because the clock was corrected
)

func (s *slot) fate(now time.Time) fate {
	left := s.End.Sub(now)
	switch {
	case left <= 0:
		return leaseEnded
	case s.router.has(s.lease) && left <= i2p.MaxLeaseSetLife:
		return leaseAlive
	}
	return leaseDied
}

// expireLocked removes the leases that have ended or died. One rule covers the death of a tunnel
// and of its router: the lease is unlisted immediately, and replaced as soon as possible.
func (f *Fleet) expireLocked(now time.Time) {
	p := &f.pool
	isRepairing := p.count((*lane).hurrying) > 0

	var dead []*slot
	for i := range p.lanes {
		l := &p.lanes[i]
		if l.current == nil {
			continue
		}

		p.wakeFor(l.current.End, now)
		switch l.current.fate(now) {
		case leaseEnded:
			l.current = nil
		case leaseDied:
			dead = append(dead, l.current)
			f.withdrawLocked(i, now)
		}
	}

	if len(dead) == 1 && !isRepairing { // a site that is short of tunnels needs all that work
		f.coverLossesLocked(dead[0], now)
	}
}

// withdrawLocked unlists a lane's lease before its end, and has it replaced as soon as possible.
func (f *Fleet) withdrawLocked(i int, now time.Time) {
	f.pool.lanes[i].current = nil
	f.pool.hurry(i, now)
	f.renewalUrgent = true
	f.plan.Presume(false)
}

// hurry makes a lane list its next tunnel as soon as that is built.
func (p *pool) hurry(i int, now time.Time) { p.lanes[i].next = p.unscheduledSlot(i, now) }

// unscheduledSlot returns the unscheduled slot that a lane is waiting for, or else a new one. A move
// does not count, because only the home router builds for it.
func (p *pool) unscheduledSlot(i int, now time.Time) *slot {
	if l := &p.lanes[i]; l.hurrying() {
		return l.next
	}
	return &slot{Slot: p.schedule.Unscheduled(i, now), giveUpAt: now.Add(unscheduledTimeout)}
}

// listNext lists a lane's next slot if it is due. A scheduled slot without a tunnel is skipped,
// which looks like one more of the schedule's failed builds.
func (p *pool) listNext(i int, now time.Time) {
	l := &p.lanes[i]
	s := l.next
	if s == nil {
		return
	}
	if now.Before(s.ListAt) {
		p.wakeFor(s.ListAt, now)
		return
	}

	if r, lease := s.delivered(); r != nil {
		s.assign(r, lease)
		l.current = s
		l.next = nil
	} else if s.scheduled() {
		l.next = nil
	}
}

// assign makes a router's tunnel the slot's lease, with the slot's end.
func (s *slot) assign(r *router, lease i2p.Lease) {
	lease.End = s.End
	s.router = r
	s.lease = lease
	s.builds = nil
}

// decide returns the slot that should be a lane's next, or nil. It decides as late as possible: if it
// is too early, it also returns when to ask again.
func (p *pool) decide(i int, now time.Time) (next *slot, decideAt time.Time) {
	l := &p.lanes[i]
	vacant := l.current == nil
	decided := l.next != nil && !l.next.move
	switch {
	case vacant && p.spreading(now):
		return p.unscheduledSlot(i, now), time.Time{}
	case decided:
		return l.next, time.Time{}
	case vacant:
		return &slot{Slot: p.schedule.Replacement(i, now)}, time.Time{}
	}

	renewal, succeeds := p.renewal(i, now)
	if now.Before(renewal.OrderAt()) {
		return p.moveSlot(i, now), renewal.OrderAt()
	}
	return p.successor(i, renewal, succeeds, now), time.Time{}
}

// renewal returns the slot that would renew a lane's lease, and the schedule's verdict on it.
func (p *pool) renewal(i int, now time.Time) (_ mimic.Slot, succeeds bool) {
	end := p.lanes[i].current.End
	early, _ := p.schedule.Renewal(i, end.Add(-lastLeaseAdvance))
	if now.Before(early.ListAt) && p.endsLast(i, early.ListAt) {
		return early, true
	}

	// Visitors keep that LeaseSet for minutes after its other leases have ended. So one adjacent lane,
	// which has another home, is renewed with it.
	j := slices.IndexFunc(p.lanes, func(l lane) bool { return l.renewsEarly() })
	isAdjacent := j == i-1 || j == i+1
	if isAdjacent && p.count((*lane).renewsEarly) == 1 {
		early = p.schedule.Slot(i, p.lanes[j].next.End)
		if early.ListAt.Sub(now) > mimic.Lead/2 {
			return early, true
		}
	}
	return p.schedule.Renewal(i, end)
}

// renewsEarly reports whether the lane's lease is replaced before its ordinary renewal.
func (l *lane) renewsEarly() bool {
	if l.current == nil || l.next == nil || !l.next.scheduled() {
		return false
	}
	return l.current.End.Sub(l.next.ListAt) > mimic.Lead
}

// endsLast reports whether a lane's lease will still determine the LeaseSet's expiry at the given time.
func (p *pool) endsLast(i int, at time.Time) bool {
	end := p.lanes[i].current.End
	return !slices.ContainsFunc(p.lanes, func(l lane) bool {
		endsLater := l.current != nil && l.current.End.After(end)
		renewsSooner := l.next != nil && l.next.scheduled() && l.next.ListAt.Before(at.Add(tickMargin/2))
		return endsLater || renewsSooner
	})
}

// moveSlot returns the slot that moves a lane's lease to its home router before the renewal, or nil.
func (p *pool) moveSlot(i int, now time.Time) *slot {
	l := &p.lanes[i]
	home := p.home(i)
	switch {
	case home == nil || l.current.router == home:
		return nil
	case l.next != nil: // the move has begun
		return l.next
	case !p.spreading(now): // the renewal will move it
		return nil
	}

	s := p.unscheduledSlot(i, now)
	s.move = true
	return s
}

// successor returns the slot that follows a lane's lease, once its renewal is due to be ordered.
// succeeds is the schedule's verdict on that renewal.
func (p *pool) successor(i int, renewal mimic.Slot, succeeds bool, now time.Time) *slot {
	inTime := now.Before(renewal.ListAt)
	switch {
	case inTime && succeeds:
		return &slot{Slot: renewal, keepGateway: true}
	case p.mayLapse(i): // a gap follows
		return &slot{Slot: p.schedule.Replacement(i, p.lanes[i].current.End.Add(time.Second))}
	case inTime: // the schedule wants a gap, but too few leases would remain
		return &slot{Slot: renewal}
	}
	return p.unscheduledSlot(i, now) // the renewal was needed, and has failed
}

// mayLapse reports whether a lane may be vacant after its lease has ended. Enough other lanes must
// have a lease then, both odd and even ones, so that they are on two routers if there are two.
func (p *pool) mayLapse(i int) bool {
	end := p.lanes[i].current.End
	remaining := 0
	sameParity := false
	for j := range p.lanes {
		if j == i || !p.lanes[j].outlasts(end) {
			continue
		}
		remaining++
		if j%2 == i%2 {
			sameParity = true
		}
	}
	return remaining >= p.floor() && sameParity
}

// outlasts reports whether the lane will have a lease when another lane's lease ends.
func (l *lane) outlasts(end time.Time) bool {
	switch {
	case l.next == nil: // it decides later, and will take the other lane's gap into account
		return l.current != nil
	case l.next.ListAt.Before(end):
		return true
	case l.current == nil:
		return false
	}
	endsLater := l.current.End.After(end.Add(tickMargin))
	renewedWithoutGap := l.next.ListAt.Before(l.current.End)
	return endsLater || renewedWithoutGap
}

// keepFloor ends gaps early if failures have left too few leases.
func (p *pool) keepFloor(now time.Time) {
	for i := range p.lanes {
		l := &p.lanes[i]
		inGap := l.next != nil && !l.covered()
		if inGap && p.count((*lane).covered) < p.floor() {
			p.hurry(i, now)
		}
	}
}

// keepExpiry replaces the last lease immediately if it has missed its early renewal. That happens if there was no
// leader at the time, or if the lease has become the last one through a failure.
func (p *pool) keepExpiry(now time.Time) {
	expiry := p.expiry()
	last := slices.IndexFunc(p.lanes, func(l lane) bool { return l.current != nil && l.current.End.Equal(expiry) })
	if last < 0 || expiry.Sub(now) > lastLeaseAdvance || p.count((*lane).hurrying) > 0 {
		return
	}

	adjacent := (last + 1) % len(p.lanes) // so that visitors do not depend on one router
	if adjacent == 0 {
		adjacent = max(last-1, 0)
	}
	p.hurry(last, now)
	p.hurry(adjacent, now)
}

// listSparesLocked lists spare tunnels while there are fewer than minLeases. They stay until their
// lanes get ordered tunnels.
func (f *Fleet) listSparesLocked(now time.Time) {
	p := &f.pool
	for i := range p.lanes {
		l := &p.lanes[i]
		if l.current != nil || p.listed() >= minLeases {
			continue
		}
		for _, r := range f.candidatesLocked() {
			l.current = p.unlistedTunnel(i, r, now)
			if l.current != nil {
				break
			}
		}
	}
}

// unlistedTunnel returns a slot for a tunnel that a router has built by itself, or nil.
func (p *pool) unlistedTunnel(i int, r *router, now time.Time) *slot {
	if !r.reached() {
		return nil
	}

	for _, t := range r.tunnels {
		left := t.Lease.End.Sub(now)
		listable := left > 0 && left <= i2p.MaxLeaseSetLife
		if t.Order == 0 && listable && !p.lists(t.Lease) {
			return &slot{Slot: mimic.Slot{Lane: i, End: t.Lease.End}, router: r, lease: t.Lease, unordered: true}
		}
	}
	return nil
}

// lists reports whether any lane has the lease's tunnel.
func (p *pool) lists(lease i2p.Lease) bool {
	return p.count(func(l *lane) bool { return l.current != nil && l.current.lease.SameTunnel(lease) }) > 0
}

// unlistLocked removes a router's leases now, although they work.
func (f *Fleet) unlistLocked(r *router, now time.Time) {
	f.noteLossLocked(r, now)
	for i := range f.pool.lanes {
		l := &f.pool.lanes[i]
		if l.next != nil {
			l.next.builds = slices.DeleteFunc(l.next.builds, func(b build) bool { return b.router == r })
		}
		if l.current == nil || l.current.router != r {
			continue
		}

		f.withdrawLocked(i, now)
		r.displaced = true
	}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
