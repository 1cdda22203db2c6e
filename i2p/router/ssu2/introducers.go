package ssu2

import (
	"slices"
	"time"

	"github.com/onelease/onelease/internal/lib/retry"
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
	own := t.own(f)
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
	t, now := set.t, time.Now()
	t.mu.Lock()
	wanted := t.wantsIntroducers(set.family) && (t.surveys[set.family].External.IsValid() || t.cfg.Fixed[set.family].IsValid())
	before := len(set.sessions)
	set.sessions = slices.DeleteFunc(set.sessions, func(s *session) bool {
		return !wanted || !s.canIntroduce() || s.keepUntil.Sub(now) < introducerLifetime-introducerTerm
	})
	t.mu.Unlock()
	if len(set.sessions) < before {
		set.failures = 0
	}
	if kept := len(set.sessions); wanted && kept < maxIntroducers && !now.Before(set.nextSearch) {
		if set.search(); len(set.sessions) == kept {
			set.failures++
		}
		set.nextSearch = now.Add(introducerInterval << min(set.failures, 2))
	}
	t.update(set.family, func(s *survey) {
		s.Introducers = nil
		for _, in := range set.sessions {
			s.Introducers = append(s.Introducers, Introducer{in.info.Hash(), in.tag, in.keepUntil})
		}
	})
}

func (s *session) canIntroduce() bool {
	return s.state == established && !s.incoming && s.tag != 0 && s.addr.introduces
}

// search dials random candidates. Reusing any session that has a tag would be cheaper, but would
// publish the neighbours of our tunnels, and favour routers that made us dial them.
func (set *introducerSet) search() {
	t := set.t
	all := t.candidates(set.family, func(a *address) bool { return a.introduces })
	t.mu.Lock()
	all = slices.DeleteFunc(all, func(c candidate) bool {
		return slices.ContainsFunc(set.sessions, func(s *session) bool {
			return s.info.Hash() == c.info.Hash() || t.network(s.remote) == t.network(c.addr.host)
		})
	})
	t.mu.Unlock()
	for _, s := range each(all[:min(len(all), maxIntroducers-len(set.sessions))], func(c candidate) *session {
		if s := set.enlist(c); s != nil {
			return s
		}
		t.redial(c) // i2pd grants tags only in a handshake
		if s := set.enlist(c); s != nil || !retry.Sleep(t.ctx, resendInterval) {
			return s
		}
		return set.enlist(c) // Java I2P sends the tag after the handshake
	}) {
		if s != nil {
			set.sessions = append(set.sessions, s)
		}
	}
}

// enlist starts using a connected candidate as an introducer. It returns nil if the candidate has
// not granted us a relay tag.
func (set *introducerSet) enlist(c candidate) *session {
	set.t.mu.Lock()
	defer set.t.mu.Unlock()
	p := set.t.peers[c.info.Hash()]
	if p == nil || !p.current.canIntroduce() || p.current.remote != c.addr.host {
		return nil
	}
	s, now := p.current, time.Now()
	s.keepUntil, s.keepDue = now.Add(introducerLifetime), now
	p.used = true
	s.schedule()
	return s
}
