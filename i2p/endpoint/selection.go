package endpoint

import (
	"time"

	"github.com/onelease/onelease/i2p"
)

// A Round is what the streams with a remote achieved in about one round trip: see streaming.Round.
type Round struct {
	RTT       time.Duration
	Rate      float64 // bytes per second
	Loss      float64 // fraction of packets
	Saturated bool    // the path limited the rate
}

const (
	// minGain is how much better another path or router must be to replace the current one.
	minGain = 1.25
	// fastRate is the rate in bytes per second from which a path is kept whatever others may offer.
	fastRate = 160_000
	// A trial ends when the path's rate is known, or after maxTrialRounds.
	maxTrialRounds = 6
	// A remote gets trialBurst trials, and then one for each trialInterval.
	trialBurst    = 4
	trialInterval = time.Minute
)

// A measurement describes one path to one remote. The remote can fake it, so it is used for nothing else.
type measurement struct {
	course
	rate, lastRate float64 // rate is the better of the last two rounds, less their loss
	rounds         int
	saturated      bool // in the last round
	known          bool // also in the one before, or the rate has stopped growing
}

func (m *measurement) add(r Round) {
	rate := r.Rate * (1 - r.Loss)
	m.known = r.Saturated && (m.saturated || rate < minGain*m.lastRate)
	m.rate, m.lastRate = max(rate, m.lastRate), rate
	m.rounds, m.saturated = m.rounds+1, r.Saturated
}

// A selection looks for a fast path to a remote, by moving its transfers:
//
//	settled --the path is saturated and slow--> trial --clearly faster--> settled on the new path
//	   ^-------------- not faster, or silent -----'
type selection struct {
	current   measurement
	fallback  *measurement // during a trial
	paidUntil time.Time    // each trial adds trialInterval
	reported  time.Time
}

// Measured records a round of a remote's streams, and may move them to a router with more free
// capacity or to a path that may be faster. See streaming.MeteredLink.
func (e *Endpoint) Measured(remote i2p.Hash, r Round) (changed, chosen bool) {
	p := e.peer(remote)
	if p == nil {
		return false, false
	}
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	way := &p.path
	if way.link == nil {
		return false, false
	}
	if p.selection == nil {
		p.selection = &selection{current: measurement{course: way.course}}
	}
	s := p.selection
	if now.Sub(s.reported) > exchangeGap {
		s.current, s.fallback = measurement{course: s.current.course}, nil
	}
	limited := way.waited > r.RTT/2
	way.waited, s.reported = 0, now
	s.current.add(r)
	switch {
	case !s.current.same(way.course):
		changed, s.fallback = true, nil
	case limited && s.fallback == nil:
		chosen = s.current.rounds > 1 && p.rebalanceLocked(r, now)
	case e.selectPaths:
		chosen = p.selectLocked(now)
	}
	if changed = changed || chosen; changed {
		s.current = measurement{course: way.course}
	}
	return changed, chosen
}

// selectLocked starts or ends a trial, and reports whether that changed the path.
func (p *Peer) selectLocked(now time.Time) bool {
	s := p.selection
	known := s.current.known
	if s.fallback != nil && s.current.rate > minGain*s.fallback.rate {
		s.fallback = nil
		p.endpoint.trialsWon.Add(1)
	}
	if s.fallback != nil {
		if s.current.saturated && 2*s.current.rate < s.fallback.rate {
			known, s.paidUntil = true, s.paidUntil.Add(trialInterval) // a costly trial counts twice
		}
		return (known || s.current.rounds >= maxTrialRounds) && (p.tryPathLocked(now) || p.fallBackLocked(now))
	}
	if !known || s.current.rate >= fastRate || !p.tryPathLocked(now) {
		return false
	}
	s.fallback = new(s.current)
	return true
}

// tryPathLocked changes the path, if the remote has a trial left.
func (p *Peer) tryPathLocked(now time.Time) bool {
	s := p.selection
	paid := later(s.paidUntil, now).Add(trialInterval)
	if paid.Sub(now) > trialBurst*trialInterval {
		return false
	}
	s.paidUntil = paid
	p.endpoint.trials.Add(1)
	return p.chooseLocked(now, true) == nil
}

// fallBackLocked ends a trial by returning to the path before it, and reports whether there was one.
func (p *Peer) fallBackLocked(now time.Time) bool {
	s := p.selection
	if s == nil || s.fallback == nil {
		return false
	}
	s.paidUntil = s.paidUntil.Add((trialBurst - 1) * trialInterval) // the search is over for a while
	way := &p.path
	way.course, s.fallback = s.fallback.course, nil
	way.waitingSince, way.changedAt, way.failed = now, now, false
	return true
}
