package endpoint

import (
	"time"

	"github.com/onelease/onelease/i2p"
)

// A Round holds the measurements of a peer's streams over about one round trip; see
// streaming.Round.
type Round struct {
	RTT       time.Duration
	Rate      float64 // bytes per second
	Loss      float64 // fraction of packets
	Saturated bool    // the path limited the rate
}

const (
	// minGain is the minimum ratio between the rates of two paths or routers that counts as a real
	// difference.
	minGain = 1.25
	// fastRate is a peer's rate in bytes per second, on all paths together, above which they are
	// kept without trying others.
	fastRate = 160_000
	// A trial ends when the path's rate is known, or after maxTrialRounds.
	maxTrialRounds = 6
)

// A measurement describes one path to one peer. The peer can falsify it, so it is used only for
// that peer.
type measurement struct {
	course
	rate, lastRate float64 // rate is the higher of the last two rounds, discounted by their loss
	rtt            time.Duration
	rounds         int
	saturated      bool // in the last round
	rateKnown      bool // saturated in the last two rounds, or the rate has stopped growing
}

func (m *measurement) add(r Round) {
	rate := r.Rate * (1 - r.Loss)
	m.rateKnown = r.Saturated && (m.saturated || rate < minGain*m.lastRate)
	m.rate, m.lastRate = max(rate, m.lastRate), rate
	m.rtt = r.RTT
	m.rounds++
	m.saturated = r.Saturated
}

// A selection looks for a fast path to a peer, by moving its transfers:
//
//	settled --slow, and a search has found a path--> trial --not slower--> settled on that path
//	   ^------------------------- slower, or silent ---'
type selection struct {
	current    measurement
	fallback   *measurement // the path to return to; nil unless a trial is in progress
	reportedAt time.Time
}

// Measured records a round of a peer's streams, and may move them to a router with more free
// capacity or to a path that may be faster. See streaming.MeteredLink.
func (e *Endpoint) Measured(remote i2p.Hash, r Round) (changed, chosen bool) {
	return e.Path(remote, 0).Measured(r)
}

// Measured is like Endpoint.Measured, for the streams on this path.
func (path Path) Measured(r Round) (changed, chosen bool) {
	p := path.endpoint.peer(path.remote)
	if p == nil {
		return false, false
	}
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	current := p.pathLocked(path.number)
	if current.link == nil {
		return false, false
	}
	if current.selection == nil {
		current.selection = &selection{current: measurement{course: current.course}}
	}
	p.ensureSearchLocked().noteRoundTrip(r.RTT)
	s := current.selection
	if now.Sub(s.reportedAt) > exchangeGap {
		s.current = measurement{course: s.current.course}
		s.fallback = nil
	}
	limited := current.turnWait > r.RTT/2
	current.turnWait = 0
	s.reportedAt = now
	s.current.add(r)
	switch {
	case !s.current.same(current.course):
		changed = true
		s.fallback = nil
	case limited && s.fallback == nil:
		chosen = s.current.rounds > 1 && p.rebalanceLocked(current, r, now)
	case p.endpoint.selectPaths:
		chosen = p.selectLocked(current, now)
	}
	if changed = changed || chosen; changed {
		s.current = measurement{course: current.course}
	}
	return changed, chosen
}

// selectLocked starts or ends a trial, and reports whether that changed the path.
func (p *Peer) selectLocked(target *path, now time.Time) bool {
	s := target.selection
	if s.fallback != nil && s.current.rate > minGain*s.fallback.rate {
		s.fallback = nil
		p.endpoint.trialsWon.Add(1)
	}
	slow := p.totalRateLocked(now) < fastRate
	if slow && s.current.saturated && p.search.find(now, s.promises) < 0 {
		p.searchLocked(now)
	}
	if s.fallback != nil {
		muchSlower := s.current.saturated && 2*s.current.rate < s.fallback.rate
		if !s.current.rateKnown && !muchSlower && s.current.rounds < maxTrialRounds {
			return false
		}
		if minGain*s.current.rate < s.fallback.rate {
			return p.tryFoundLocked(target, now) || target.fallBack(now)
		}
		s.fallback = nil // switching back would cost more than it gains
	}
	if !s.current.rateKnown || !slow || !p.tryFoundLocked(target, now) {
		return false
	}
	s.fallback = new(s.current)
	return true
}

// totalRateLocked returns the rate of the peer's transfers on all paths.
func (p *Peer) totalRateLocked(now time.Time) (rate float64) {
	for path := range p.pathsLocked {
		if s := path.selection; s != nil && now.Sub(s.reportedAt) <= 2*s.current.rtt {
			rate += s.current.rate
		}
	}
	return rate
}

// promises reports whether a long probe has returned within the round trip of the saturated path.
func (s *selection) promises(r result) bool {
	return r.rtt <= s.current.rtt && (s.fallback == nil || r.rtt <= s.fallback.rtt)
}

// tryFoundLocked switches to a course that a search has found, and reports whether there was one.
func (p *Peer) tryFoundLocked(target *path, now time.Time) bool {
	found, ok := p.search.take(now, target.selection.promises)
	if ok {
		p.endpoint.trials.Add(1)
		target.moveTo(found, now)
	}
	return ok
}

// fallBack ends a trial by returning to the previous course. It reports whether a trial was in
// progress.
func (p *path) fallBack(now time.Time) bool {
	s := p.selection
	if s == nil || s.fallback == nil {
		return false
	}
	p.moveTo(s.fallback.course, now)
	s.fallback = nil
	return true
}
