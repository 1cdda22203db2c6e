package endpoint

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p/ratchet"
)

const (
	// candidates is the number of paths that a search probes.
	candidates = 3
	// probePadding is the size of a long probe. It is large enough to delay a slow hop noticeably,
	// and fits into the initial window of a connection between two hops.
	probePadding = 12_000
	// searchRounds is the number of round trips after which a search has failed.
	searchRounds = 3
	// foundLifetime is how long the result of a search is valid.
	foundLifetime = 30 * time.Second
	// Each peer is allowed searchBurst searches, and then one per searchInterval.
	searchBurst    = 4
	searchInterval = time.Minute
)

// A search probes other paths to a peer while its transfers stay on the current one. Probes are
// messages without data, so a dead or slow path delays no stream.
//
// A short probe is first sent over each candidate path, which also makes the path's two tunnels
// connect to each other. Once the short probe is acknowledged, a long probe follows. The search
// selects the first candidate whose long probe returns within the round-trip time of the saturated
// path.
type search struct {
	probes    []probe       // probes that have not been acknowledged
	maxRTT    time.Duration // maximum round-trip time of a long probe
	found     *course
	expires   time.Time // when the search or its result expires
	paidUntil time.Time // rate-limit state; each search advances it by searchInterval
}

type probe struct {
	course
	token  uint64
	sentAt time.Time
	long   bool
}

// searchLocked starts a search, unless the previous one is still running or the peer's allowance is
// used up.
func (p *Peer) searchLocked(now time.Time) {
	sel := p.selection
	s := &sel.search
	paid := later(s.paidUntil, now).Add(searchInterval)
	if now.Before(s.expires) || paid.Sub(now) > searchBurst*searchInterval {
		return
	}
	*s = search{maxRTT: sel.current.rtt, expires: now.Add(searchRounds * sel.current.rtt), paidUntil: paid}
	if sel.fallback != nil {
		s.maxRTT = min(s.maxRTT, sel.fallback.rtt)
	}
	candidate := path{course: p.path.course}
	for range candidates {
		if p.choosePathLocked(&candidate, now, true) == nil {
			p.probeLocked(candidate.course, false, now)
		}
	}
}

func (p *Peer) probeLocked(c course, long bool, now time.Time) {
	if !p.session.Ready() || c.link.load.backlog(now) > maxBurstBacklog {
		return
	}
	o := ratchet.Options{Token: rand.Uint64() | 1}
	if long {
		o.Padding = probePadding
	}
	candidate := path{course: c}
	if garlic, err := p.session.Seal(nil, nil, o); err == nil && candidate.transmit(c.link, garlic, now) == nil {
		s := &p.selection.search
		s.probes = append(s.probes, probe{c, o.Token, now, long})
	}
}

// probeAckedLocked advances the search when the peer acknowledges a probe.
func (p *Peer) probeAckedLocked(token uint64, now time.Time) {
	if p.selection == nil {
		return
	}
	s := &p.selection.search
	i := slices.IndexFunc(s.probes, func(pr probe) bool { return pr.token == token })
	if i < 0 || now.After(s.expires) {
		return
	}
	acked := s.probes[i]
	s.probes = slices.Delete(s.probes, i, i+1)
	if !acked.long {
		p.probeLocked(acked.course, true, now)
	} else if now.Sub(acked.sentAt) <= s.maxRTT {
		s.probes, s.found, s.expires = nil, &acked.course, now.Add(foundLifetime)
	}
}

// take returns the path that was found, if it is still usable, and finishes the search.
func (s *search) take(now time.Time) (_ course, ok bool) {
	found := s.found
	if found == nil {
		return course{}, false
	}
	ok = now.Before(s.expires) && !found.link.closed.Load() && rank(found.link) == 0
	s.found, s.expires = nil, now
	return *found, ok
}
