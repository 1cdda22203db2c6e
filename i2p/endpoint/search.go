package endpoint

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/rate"
)

const (
	// candidates is the number of courses that a search probes.
	candidates = maxPaths - 1
	// probePadding is the size of a long probe. It is large enough to delay a slow hop noticeably,
	// and fits into the initial window of a connection between two hops.
	probePadding = 12_000
	// A long probe must return within the transfers' current round trip, or within maxProbeRatio
	// times their shortest.
	maxProbeRatio = 1.5
	// searchRounds is the number of round trips after which a search has failed.
	searchRounds = 4
	// foundLifetime is how long the result of a search is valid.
	foundLifetime = 30 * time.Second
	// Each peer is allowed searchBurst searches, and then one per searchInterval.
	searchBurst    = 4
	searchInterval = time.Minute
)

// A search probes other courses to a peer while its transfers stay on their paths. Probes are
// messages without data, so a dead or slow course delays no stream.
//
// A short probe is first sent over each candidate, which also makes its two tunnels connect to each
// other. Once the short probe is acknowledged, a long probe follows. The candidates whose long
// probes return in time are the results.
type search struct {
	rtt, minRTT time.Duration // of the transfers: the last and the shortest that were reported
	probes      []probe       // probes that have not been acknowledged
	results     []result      // the fastest first
	ends        time.Time     // when the probes have failed
	allowance   rate.Bucket   // limits the searches
}

type probe struct {
	course
	token  uint64
	sentAt time.Time
	long   bool
}

// A result is a course whose long probe has returned.
type result struct {
	course
	rtt     time.Duration
	expires time.Time
}

// ensureSearchLocked returns the peer's search, which exists from its first transfer on.
func (p *Peer) ensureSearchLocked() *search {
	if p.search == nil {
		p.search = &search{rtt: p.session.RoundTrip()}
	}
	return p.search
}

// noteRoundTrip records the round trip of a transfer.
func (s *search) noteRoundTrip(rtt time.Duration) {
	s.rtt = rtt
	s.minRTT = min(cmp.Or(s.minRTT, rtt), rtt)
}

// searchLocked starts a search, unless the previous one is still running or the peer's allowance is
// used up.
func (p *Peer) searchLocked(now time.Time) {
	s := p.ensureSearchLocked()
	running := len(s.probes) > 0 && now.Before(s.ends)
	allowance := s.allowance // a search without probes costs nothing
	if running || !allowance.Allow(now, rate.Limit{Cost: searchInterval, Capacity: searchBurst * searchInterval}) {
		return
	}
	s.probes = nil
	s.ends = now.Add(searchRounds * s.rtt)
	used := p.coursesLocked(now)
	for range candidates {
		if c, ok := p.disjointCourseLocked(used, now); ok {
			used = append(used, c)
			p.probeLocked(c, false, now)
		}
	}
	if len(s.probes) > 0 {
		s.allowance = allowance
	}
}

func (p *Peer) probeLocked(c course, long bool, now time.Time) {
	if _, used := c.link.load.utilisation(now); used >= fullLoad || !p.session.Ready() || c.link.load.backlog(now) > maxBurstBacklog {
		return
	}
	if p.endpoint.shuns(p.remote) {
		return
	}
	o := ratchet.Options{Token: rand.Uint64() | 1}
	if long {
		o.Padding = probePadding
	}
	if garlic, err := p.session.Seal(nil, nil, o); err == nil {
		candidate := path{course: c}
		_ = candidate.transmit(c.link, garlic, now) // an unsent probe fails like a lost one
		p.search.probes = append(p.search.probes, probe{c, o.Token, now, long})
	}
}

// probeAckedLocked advances the search when the peer acknowledges a probe.
func (p *Peer) probeAckedLocked(token uint64, now time.Time) {
	s := p.search
	if s == nil {
		return
	}
	i := slices.IndexFunc(s.probes, func(pr probe) bool { return pr.token == token })
	if i < 0 || now.After(s.ends) {
		return
	}
	acked := s.probes[i]
	s.probes = slices.Delete(s.probes, i, i+1)
	if rtt := now.Sub(acked.sentAt); !acked.long {
		p.probeLocked(acked.course, true, now)
	} else if rtt <= s.rtt || rtt.Seconds() <= maxProbeRatio*s.minRTT.Seconds() {
		s.results = append(s.results, result{acked.course, rtt, now.Add(foundLifetime)})
		slices.SortFunc(s.results, func(a, b result) int { return int(a.rtt - b.rtt) })
		s.results = s.results[:min(len(s.results), candidates)]
	}
}

// find returns the index of the fastest result that is still usable and is accepted, or -1. s may
// be nil.
func (s *search) find(now time.Time, accept func(result) bool) int {
	if s == nil {
		return -1
	}
	s.results = slices.DeleteFunc(s.results, func(r result) bool {
		return now.After(r.expires) || r.link.closed.Load() || rank(r.link) > 0
	})
	return slices.IndexFunc(s.results, accept)
}

// take is like find, but removes the result and returns its course.
func (s *search) take(now time.Time, accept func(result) bool) (_ course, ok bool) {
	i := s.find(now, accept)
	if i < 0 {
		return course{}, false
	}
	found := s.results[i].course
	s.results = slices.Delete(s.results, i, i+1)
	return found, true
}
