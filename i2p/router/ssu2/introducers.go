package ssu2

import (
	"slices"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// These values match i2pd. An introducer is replaced after introducerTerm, but keeps serving peers
// that have our old RouterInfo until introducerLifetime.
const (
	maxIntroducers     = 3
	introducerTerm     = time.Hour
	introducerLifetime = 80 * time.Minute
	keepAliveInterval  = 15 * time.Second
	keepAliveJitter    = 4 * time.Second
	// introducerInterval is the minimum time between two searches for new introducers.
	introducerInterval = 15 * time.Second
)

func (t *Transport) wantsIntroducers(f Family) bool {
	own := t.localAddress(f)
	return !t.cfg.OutboundOnly && own != nil && !own.host.IsValid()
}

// An introducerSet holds our published introducers of one family. Only surveyLoop accesses it.
type introducerSet struct {
	t          *Transport
	family     Family
	sessions   []*session
	nextSearch time.Time
	failures   int // consecutive searches that found no introducer
}

// update replaces introducers that are lost or old.
func (set *introducerSet) update() {
	t := set.t
	now := time.Now()
	t.mu.Lock()
	needed := t.wantsIntroducers(set.family) && (t.surveys[set.family].External.IsValid() || t.cfg.Fixed[set.family].IsValid())
	oldCount := len(set.sessions)
	set.sessions = slices.DeleteFunc(set.sessions, func(s *session) bool {
		return !needed || !s.canIntroduce() || s.introducerUntil.Sub(now) < introducerLifetime-introducerTerm
	})
	t.mu.Unlock()
	if len(set.sessions) < oldCount {
		set.failures = 0
	}
	if remaining := len(set.sessions); needed && remaining < maxIntroducers && !now.Before(set.nextSearch) {
		if set.search(); len(set.sessions) == remaining {
			set.failures++
		}
		set.nextSearch = now.Add(introducerInterval << min(set.failures, 2))
	}
	t.update(set.family, func(s *survey) {
		s.Introducers = nil
		for _, in := range set.sessions {
			s.Introducers = append(s.Introducers, Introducer{in.info.Hash(), in.tag, in.introducerUntil})
		}
	})
}

func (s *session) canIntroduce() bool {
	return s.state == established && !s.incoming && s.tag != 0 && s.addr.offersIntroductions
}

// search dials random candidates. Reusing any session that has a tag would be cheaper, but would
// publish the neighbours of our tunnels, and favour routers that made us dial them.
func (set *introducerSet) search() {
	t := set.t
	candidates := t.candidates(set.family, func(a *address) bool { return a.offersIntroductions })
	t.mu.Lock()
	candidates = slices.DeleteFunc(candidates, func(c candidate) bool {
		return slices.ContainsFunc(set.sessions, func(s *session) bool {
			return s.info.Hash() == c.info.Hash() || t.network(s.remote) == t.network(c.addr.host)
		})
	})
	t.mu.Unlock()
	for _, s := range mapConcurrently(candidates[:min(len(candidates), maxIntroducers-len(set.sessions))], func(c candidate) *session {
		if s := set.useIntroducer(c); s != nil {
			return s
		}
		t.redial(c) // i2pd grants tags only in a handshake
		if s := set.useIntroducer(c); s != nil || !retry.Sleep(t.ctx, resendInterval) {
			return s
		}
		return set.useIntroducer(c) // Java I2P sends the tag after the handshake
	}) {
		if s != nil {
			set.sessions = append(set.sessions, s)
		}
	}
}

// useIntroducer starts using a connected candidate as an introducer. It returns nil if the
// candidate has not granted us a relay tag.
func (set *introducerSet) useIntroducer(c candidate) *session {
	set.t.mu.Lock()
	defer set.t.mu.Unlock()
	p := set.t.peers[c.info.Hash()]
	if p == nil || !p.current.canIntroduce() || p.current.remote != c.addr.host {
		return nil
	}
	s := p.current
	now := time.Now()
	s.introducerUntil = now.Add(introducerLifetime)
	s.keepAliveDue = now
	p.used = true
	s.schedule()
	return s
}
