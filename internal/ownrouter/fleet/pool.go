package fleet

import (
	"cmp"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/protocol/mimic"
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
	// spreadTime is how long after a cold start, or after the return of a failed router, leases are
	// moved to their home routers without waiting for the schedule.
	spreadTime = 2 * time.Minute
	// unscheduledTimeout is how long an unscheduled slot waits for a tunnel before it is dated again.
	unscheduledTimeout = 2 * time.Minute
	// renewalMargin is how long before its end a lease may vanish because a router of an earlier
	// release has renewed it.
	renewalMargin = 45 * time.Second
	// tickMargin is how far apart the ends of leases that are renewed together can be.
	tickMargin = 15 * time.Second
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
	// unordered means that the router built the tunnel by itself: it is a spare, or the router is of
	// an earlier release.
	unordered bool

	keepGateway bool // the tunnel should have its predecessor's gateway
	move        bool // the predecessor works, but is not on the lane's home router
	builds      []build
	backupAt    time.Time // when one more router gets the order
	giveUpAt    time.Time // for an unscheduled slot
}

func (s *slot) scheduled() bool { return !s.ListAt.IsZero() }

// inherited reports whether an earlier leader has ordered the slot's tunnel.
func (s *slot) inherited() bool { return len(s.builds) > 0 && s.builds[0].order == nil }

// due reports whether t has come. If not, it makes sure that Step runs then.
func (p *pool) due(t, now time.Time) bool {
	if t.After(now) && t.Before(p.wakeAt) {
		p.wakeAt = t
	}
	return !t.After(now)
}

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
	connecting := slices.ContainsFunc(f.routers, func(r *router) bool { return r.usable() && !r.ready })
	starting := !p.started
	if starting && (!f.canSignLocked() || (connecting && !p.due(now.Add(connectGrace-time.Since(f.startTime)), now))) {
		return
	}
	p.started = true
	for _, r := range f.routers {
		if !r.heard && r.supplies && r.ready {
			r.heard = true
			f.inheritLocked(r, now)
		}
	}
	if starting { // unless something has failed, the previous leader has published these leases
		f.plan.Presume(p.inherited && !slices.ContainsFunc(f.routers, func(r *router) bool { return !r.usable() && !r.drained }))
	}
	for i := range p.lanes {
		f.expireLocked(i, now)
	}
	if !p.inherited && f.currentLeaseSet == nil { // a cold start
		p.spreadUntil = now.Add(spreadTime)
	}
	for i := range p.lanes {
		f.listLocked(i, now)
	}
	for i := range p.lanes {
		p.decide(i, now)
	}
	p.keepFloor(now)
	f.listSparesLocked(now)
	for i := range p.lanes {
		f.orderLocked(i, now)
	}
}

// expireLocked removes a lane's lease if it has ended or died. One rule covers the death of a tunnel
// and of its router: the lease is unlisted immediately, and replaced as soon as possible.
func (f *Fleet) expireLocked(i int, now time.Time) {
	p, l := &f.pool, &f.pool.lanes[i]
	if s := l.next; s != nil && (s.End.Sub(now) > 2*i2p.MaxLeaseSetLife || !s.End.After(now) || (!s.scheduled() && now.After(s.giveUpAt))) {
		l.next = nil
		if !s.move { // the tunnel is overdue, or the clock was corrected
			p.hurry(i, now)
		}
	}
	switch s := l.current; {
	case s == nil:
	case p.due(s.End, now):
		l.current = nil
	case !s.router.has(s.lease) || s.End.Sub(now) > i2p.MaxLeaseSetLife:
		if !s.unordered || s.End.Sub(now) > renewalMargin {
			f.renewalUrgent = true
			f.plan.Presume(false)
		}
		l.current = nil
		p.hurry(i, now)
	}
}

// hurry gives a lane an unscheduled slot, unless it is waiting for one already.
func (p *pool) hurry(i int, now time.Time) {
	if l := &p.lanes[i]; l.next == nil || l.next.scheduled() || l.next.move {
		l.next = &slot{Slot: p.schedule.Unscheduled(i, now), giveUpAt: now.Add(unscheduledTimeout)}
	}
}

// listLocked lists a lane's next slot if it is due. A scheduled slot without a tunnel is skipped,
// which looks like one more of the schedule's failed builds.
func (f *Fleet) listLocked(i int, now time.Time) {
	p, l := &f.pool, &f.pool.lanes[i]
	if home := p.home(i); home != nil && !home.supplies {
		if l.current == nil || (l.current.router != home && now.Before(p.spreadUntil)) {
			l.current = cmp.Or(p.unlistedTunnel(i, home, now), l.current)
		}
		l.next = nil
		return
	}
	s := l.next
	if s == nil || !p.due(s.ListAt, now) {
		return
	}
	for _, b := range s.builds { // the home router is first
		if lease, ok := b.router.supplied(s.id()); ok && b.router.reached {
			lease.End = s.End
			s.router, s.lease, s.builds = b.router, lease, nil
			l.current, l.next = s, nil
			return
		}
	}
	if s.scheduled() {
		l.next = nil
	}
}

// decide determines a lane's next slot, as late as possible.
func (p *pool) decide(i int, now time.Time) {
	l, home := &p.lanes[i], p.home(i)
	if home != nil && !home.supplies {
		return
	}
	spreading := now.Before(p.spreadUntil)
	switch {
	case l.current == nil && spreading:
		p.hurry(i, now)
		return
	case l.next != nil && !l.next.move:
		return
	case l.current == nil:
		l.next = &slot{Slot: p.schedule.Replacement(i, now)}
		return
	}
	renewal, succeeds := p.schedule.Renewal(i, l.current.End)
	switch misplaced := home != nil && l.current.router != home; {
	case !p.due(renewal.OrderAt(), now):
		if !misplaced {
			l.next = nil
		} else if spreading && l.next == nil {
			p.hurry(i, now)
			l.next.move = true
		}
	case now.Before(renewal.ListAt) && (succeeds || !p.mayLapse(i)):
		l.next = &slot{Slot: renewal, keepGateway: succeeds}
	case p.mayLapse(i):
		l.next = &slot{Slot: p.schedule.Replacement(i, l.current.End.Add(time.Second))}
	default: // the renewal was needed, and has failed
		p.hurry(i, now)
	}
}

// mayLapse reports whether a lane may be vacant after its lease has ended. Enough other lanes must
// have a lease then, both odd and even ones, so that they are on two routers if there are two.
func (p *pool) mayLapse(i int) bool {
	end, covered, sameParity := p.lanes[i].current.End, 0, false
	for j, l := range p.lanes {
		lasts := l.current != nil && l.current.End.After(end.Add(tickMargin))
		if l.next != nil {
			lasts = lasts || l.next.ListAt.Before(end) || (l.current != nil && l.next.ListAt.Before(l.current.End))
		} else {
			lasts = l.current != nil // it decides later, and will take this gap into account
		}
		if j != i && lasts {
			covered++
			sameParity = sameParity || j%2 == i%2
		}
	}
	return covered >= p.floor() && sameParity
}

// keepFloor ends gaps early if failures have left too few leases.
func (p *pool) keepFloor(now time.Time) {
	covered := func(l *lane) bool { return l.current != nil || (l.next != nil && !l.next.scheduled()) }
	for i := range p.lanes {
		if l := &p.lanes[i]; l.next != nil && !covered(l) && p.count(covered) < p.floor() {
			p.hurry(i, now)
		}
	}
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
	for _, t := range r.tunnels {
		isListed := func(l *lane) bool { return l.current != nil && l.current.lease.SameTunnel(t.Lease) }
		if left := t.Lease.End.Sub(now); r.reached && t.Order == 0 && left > 0 && left <= i2p.MaxLeaseSetLife && p.count(isListed) == 0 {
			return &slot{Slot: mimic.Slot{Lane: i, End: t.Lease.End}, router: r, lease: t.Lease, unordered: true}
		}
	}
	return nil
}

// inheritLocked takes over the tunnels that an earlier leader has ordered from a router. Their order
// IDs and the schedule are all the state that a lane needs.
func (f *Fleet) inheritLocked(r *router, now time.Time) {
	p := &f.pool
	for _, t := range r.tunnels { // the newest first
		s := p.parseID(t.Order)
		if s == nil || s.Lane >= len(p.lanes) || !s.End.After(now) || s.OrderAt().After(now.Add(mimic.Lead)) {
			continue
		}
		if !p.inherited {
			p.inherited, p.spreadUntil = true, time.Time{}
		}
		r.reached, r.listedUntil = true, later(r.listedUntil, s.End)
		l := &p.lanes[s.Lane]
		if s.ListAt.After(now) {
			if l.next == nil || !l.next.inherited() || r == p.home(s.Lane) {
				s.builds, l.next = []build{{router: r}}, s
			}
			continue
		}
		// The lane's home router wins a conflict, so that a faulty router cannot claim the others' lanes.
		if old := l.current; old == nil || old.unordered || (old.router != r && r == p.home(s.Lane)) {
			s.router, s.lease = r, t.Lease
			s.lease.End, l.current = s.End, s
			if l.next != nil && !l.next.inherited() {
				l.next = nil // this leader decided it while the lane appeared vacant
			}
			f.plan.Inherit([]i2p.Lease{s.lease})
		}
	}
}

// unlistLocked removes a router's leases now, although they work.
func (f *Fleet) unlistLocked(r *router, now time.Time) {
	for i := range f.pool.lanes {
		l := &f.pool.lanes[i]
		if l.next != nil {
			l.next.builds = slices.DeleteFunc(l.next.builds, func(b build) bool { return b.router == r })
		}
		if l.current != nil && l.current.router == r {
			l.current, r.displaced, f.renewalUrgent = nil, true, true
			f.pool.hurry(i, now)
		}
	}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
