package streaming

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A visit is a run of streams that one peer opens, such as the files of a page. An overloaded Stack refuses
// the first of them, or none, since a page that lacks a file has wasted the others.

const (
	// A visit lasts while its peer is loading a file, and for visitPause after that. i2pd repeats a lost SYN after 9 s.
	visitPause = 10 * time.Second
	// A stream that is older than maxFileTime is a download or a websocket, and no file of a page.
	maxFileTime = 2 * time.Minute
	// After maxVisitTime of an overload, each further stream of a visit is judged alone. A peer that
	// never pauses thus gains no lasting priority.
	maxVisitTime = 4 * time.Minute
	// An overload has ended once no SYN has met too long a backlog for calmTime.
	calmTime = time.Minute
	// maxShed is the number of refused SYNs that are remembered.
	maxShed = 4096
)

// A period is a run of events with only short gaps. The zero value has had none.
type period struct{ first, last time.Duration }

// lasts reports whether the latest event is less than gap ago.
func (p *period) lasts(gap, now time.Duration) bool { return p.last != 0 && now-p.last < gap }

// sheds reports whether a SYN is refused because of an overload. A refusal is final, since the peer may have
// retransmitted the SYN before the reset has arrived. The response would then be sent to nobody.
func (s *Stack) sheds(syn synKey, newcomer bool) bool {
	if s.cfg.Limits.NoLoadShedding {
		return false
	}
	now := s.now()
	isFull := s.crowd.refuses(newcomer, now)
	isVisiting := s.isVisiting(syn.remote, now)

	s.mu.Lock()
	defer s.mu.Unlock()
	if _, isRepeated := s.shed.Get(syn); isRepeated {
		return true
	}
	if isFull {
		s.noteOverloadLocked(now)
	}
	visit := &s.meterLocked(syn.remote).visit
	switch {
	case isVisiting: // even if the stream is refused, so that trying again begins no new visit
		visit.last = now
	case !isFull:
		*visit = period{first: now, last: now}
	}
	isExempt := isVisiting && now-max(visit.first, s.overload.first) < maxVisitTime
	if !isFull || isExempt {
		return false
	}
	s.shed.Put(syn, struct{}{})
	s.counters.shed.Add(1)
	return true
}

func (s *Stack) noteOverloadLocked(now time.Duration) {
	if !s.overload.lasts(calmTime, now) {
		s.overload.first = now
	}
	s.overload.last = now
}

// isVisiting reports whether a peer's next stream continues a visit.
func (s *Stack) isVisiting(peer i2p.Hash, now time.Duration) bool {
	s.mu.Lock()
	wasJustActive := s.meterLocked(peer).visit.lasts(visitPause, now)
	s.mu.Unlock()
	return wasJustActive || slices.ContainsFunc(s.streamsWith(peer), func(st *Stream) bool { return st.isLoading(now) })
}

// mayBeFile reports whether the stream may carry a file of a page. It needs no lock.
func (st *Stream) mayBeFile(now time.Duration) bool {
	return st.dialled == nil && now-st.openedAt < maxFileTime
}

// isLoading reports whether the peer waits for a file on the stream, or has only just received it.
func (st *Stream) isLoading(now time.Duration) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	isPending := !st.served || st.buffered > 0
	return st.mayBeFile(now) && (isPending || now-st.lastAck < visitPause)
}
