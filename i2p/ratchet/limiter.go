package ratchet

import (
	"sync"
	"time"
)

// A limiter is a token bucket that allows rate events per second, with a burst of one second's
// worth.
type limiter struct {
	mu        sync.Mutex
	rate      float64
	tokens    float64
	updatedAt time.Time
}

func (l *limiter) setRate(rate float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rate = rate
}

func (l *limiter) allow(now time.Time) bool { return l.take(now, 0) }

// take allows an event if that leaves a debt of at most credit.
func (l *limiter) take(now time.Time, credit float64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tokens = min(max(l.rate, 1), l.tokens+l.rate*now.Sub(l.updatedAt).Seconds())
	l.updatedAt = now
	if l.tokens+credit < 1 {
		return false
	}
	l.tokens--
	return true
}

// allowWith is like allow, but an event within its quota may borrow from the next second. Events
// beyond their quota repay the debt, so the total rate holds.
func (l *limiter) allowWith(q quota, now time.Time) bool {
	if q.tunnel != nil && q.tunnel.allow(now) && q.router.allow(now) {
		return l.take(now, l.rate)
	}
	return l.allow(now)
}

// chargeWith counts one more event that can no longer be refused.
func (l *limiter) chargeWith(q quota) {
	for _, each := range [...]*limiter{l, q.tunnel} {
		if each != nil {
			each.mu.Lock()
			each.tokens = max(each.tokens-1, -2*each.rate)
			each.mu.Unlock()
		}
	}
}

// A quota is the part of a limiter's rate that is guaranteed to a tunnel. The zero value guarantees
// nothing.
type quota struct{ router, tunnel *limiter }

// A Source holds the state that OpenFrom keeps for one router. The zero value is ready to use.
type Source struct {
	mu      sync.Mutex
	router  limiter
	tunnels *[32]tunnelLimiter // nil until used: a Destination that only dials gets no handshakes
	next    int                // index of the next entry to reuse
}

type tunnelLimiter struct {
	id uint32
	limiter
}

// quotaFor returns a tunnel's quota of rate. The per-router limit guards against a router that
// invents tunnel IDs. It is less than half of rate, since a message can cost two key exchanges.
func (s *Source) quotaFor(tunnel uint32, rate float64) quota {
	if s == nil {
		return quota{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tunnels == nil {
		s.tunnels = new([32]tunnelLimiter)
	}
	i := 0
	for i < len(s.tunnels) && s.tunnels[i].id != tunnel {
		i++
	}
	if i == len(s.tunnels) {
		i, s.next = s.next, (s.next+1)%len(s.tunnels)
	}
	t := &s.tunnels[i]
	t.id = tunnel
	t.setRate(rate / 8)
	s.router.setRate(rate * 2 / 5)
	return quota{&s.router, &t.limiter}
}
