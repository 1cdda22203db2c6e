package tunnel

import (
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/protocol/mimic"
)

// The tunnels in a Destination's LeaseSet are maintained on the schedule of package likeness, so
// that the site looks in the netDB like one on i2pd. Other tunnels are replaced earlier, and
// immediately when they are lost.

// expiryMargin is how long before its expiry a tunnel is no longer relied on.
const expiryMargin = 10 * time.Second

// List sets PoolConfig.Listed. Surplus tunnels stay listed until they expire.
func (p *Pool) List(tunnels int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listed.quantity != tunnels && tunnels > 0 {
		p.listLocked(tunnels)
		p.wake()
	}
}

// SetRhythm changes PoolConfig.Rhythm for the tunnels built from now on. A restarted site needs it to
// keep its old and new pools in step.
func (p *Pool) SetRhythm(rhythm uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.alone = rhythm == 0; !p.alone {
		p.rhythm = mimic.NewRhythm(rhythm)
	}
	p.wake()
}

// listLocked sets the number of listed tunnels. A single one gets a spare, since the router needs
// an inbound tunnel for replies while the listed one is replaced.
func (p *Pool) listLocked(tunnels int) {
	p.listed.quantity, p.inbound.quantity = tunnels, 0
	if tunnels == 1 {
		p.inbound.quantity = 1
	}
}

// hurryLocked reports whether none of the pool's listed tunnels will last. Replacements are then
// built immediately, not on i2pd's schedule. That does not apply if the pool has only one slot:
// other routers supply the remaining leases, and the haste would show in the netDB.
func (p *Pool) hurryLocked(now time.Time) bool {
	if p.listed.quantity == 1 && p.listed.begun && !p.alone {
		return false
	}
	now = now.Add(expiryMargin)
	return !slices.ContainsFunc(p.listed.paths, func(path *path) bool { return !path.dead && path.isListed(now) })
}

// placeLocked returns the side that gets a tunnel built for s. The listed side gets the next tunnel
// if it needs one, and its surplus becomes an ordinary tunnel.
func (p *Pool) placeLocked(s *side) *side {
	if s == &p.outbound || p.cfg.Exploratory {
		return s
	}
	living, soon := 0, time.Now().Add(expiryMargin)
	for _, path := range p.listed.paths {
		if !path.dead && !path.given && !path.surplus && path.isListed(soon) {
			living++
		}
	}
	switch {
	case living == 0:
		return &p.listed
	case living >= p.listed.quantity:
		return &p.inbound
	}
	return s
}

// asked returns the start of the lifetime of a tunnel that is built now. For a listed tunnel that
// is a time at which i2pd would have requested it.
func (p *Pool) asked(s *side) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if s.inbound && !p.cfg.Exploratory { // a spare is listed too if the LeaseSet needs one by then
		return p.rhythm.Replaced(now)
	}
	return now
}

// prepareAhead is how long before a tick its builds may connect to their neighbours, so that the requests
// leave on time. A LeaseSet shows how long its newest tunnel took, and i2pd has its connections already.
const prepareAhead = maxConnectedDelay + time.Second

// scheduleLocked starts builds for the listed tunnels that will be missing at the next tick, once for
// each tick. pending builds are in progress already.
func (p *Pool) scheduleLocked(now time.Time, pending int, due func(time.Time)) {
	s, tick := &p.listed, p.rhythm.Replacement(now)
	if tick.Sub(s.asked).Abs() < time.Second { // monotonic readings of one tick differ slightly
		tick = p.rhythm.Replacement(tick.Add(time.Second))
	}
	if start := tick.Add(-prepareAhead); now.Before(start) {
		due(start)
		return
	}
	due(tick.Add(time.Second))
	missing := s.quantity - pending
	for _, path := range s.paths {
		if path.fills(tick.Add(time.Second)) { // it may become vacant at this very tick
			missing--
		}
	}
	if !p.canBuildLocked(s) {
		return
	}
	for range min(missing, mimic.AtOnce, 2*s.quantity-len(s.started)) {
		s.asked, s.started = tick, append(s.started, now)
		p.t.running.Go(func() {
			// The neighbour must not see a fixed delay between our connection and the request.
			retry.Sleep(p.ctx, time.Until(tick)-prepareAhead+between(0, maxConnectedDelay-minConnectedDelay))
			p.attempt(s, now, tick, false)
		})
	}
}

// renewLocked requests each listed tunnel's successor once it is due, unless there is a surplus.
func (p *Pool) renewLocked(now time.Time, living int) {
	for _, path := range p.listed.paths {
		if path.surplus && path.fills(now) {
			living--
		}
	}
	for _, path := range p.listed.paths {
		if path.renewed || path.given || now.Before(path.renew) {
			continue
		}
		path.renewed = true
		if living > p.listed.quantity {
			living--
			path.surplus = true
			continue
		}
		p.t.running.Go(func() { p.renewOne(path) })
	}
}

// renewOne builds the successor of a listed tunnel through the same routers, so that the LeaseSet
// keeps its gateway.
func (p *Pool) renewOne(old *path) {
	err := fmt.Errorf("its neighbour was recently asked for %d tunnels: %w", p.t.cfg.PerNeighbour, ErrNoTunnel)
	var path *path
	if !p.keepsHops(old) {
		path, err = p.buildOne(&p.listed, time.Time{}, false)
	} else if p.t.neighbours.take(old.neighbour().Router, p.t.cfg.PerNeighbour) {
		path, err = p.t.build(p.ctx, p, old.hops, true, time.Now())
	}
	if err != nil {
		p.t.log.Debug("tunnels: one has no successor", "err", err)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.wake()
	old.replaced = true
	p.addLocked(p.placeLocked(&p.listed), path)
}

// Leases returns the leases of the listed tunnels, the longest-lived first.
func (p *Pool) Leases() []i2p.Lease {
	p.mu.Lock()
	defer p.mu.Unlock()
	var leases []i2p.Lease
	now := time.Now()
	for _, path := range p.listed.paths {
		if !path.dead && path.isListed(now) {
			leases = append(leases, path.in.lease)
		}
	}
	slices.SortFunc(leases, func(a, b i2p.Lease) int { return b.End.Compare(a.End) })
	return leases[:min(len(leases), maxLeases)]
}
