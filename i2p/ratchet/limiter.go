package ratchet

import (
	"sync"
	"time"

	"github.com/onelease/onelease/internal/rate"
)

// maxDebt bounds how long attempts that could not be refused delay later ones.
const maxDebt = 2 * time.Second

// A limiter allows a number of events per second, with a burst of one second's worth.
type limiter struct {
	perSecond float64
	bucket    rate.SharedBucket
}

func (l *limiter) limit() rate.Limit { return rate.PerSecond(l.perSecond, time.Second) }

// shareOfTunnel and shareOfRouter return the parts of the limit that are guaranteed to each. The
// second guards against a router that invents tunnel IDs. It is less than half, since a message can
// cost two key exchanges.
func (l *limiter) shareOfTunnel() rate.Limit { return rate.PerSecond(l.perSecond/8, time.Second) }
func (l *limiter) shareOfRouter() rate.Limit { return rate.PerSecond(l.perSecond*2/5, time.Second) }

func (l *limiter) allow(now time.Time) bool { return l.bucket.Allow(now, l.limit()) }

// allowWith is like allow, but an event within its quota may borrow from the next second. Events
// beyond their quota repay the debt, so the total rate holds.
func (l *limiter) allowWith(q quota, now time.Time) bool {
	limit := l.limit()
	if q.tunnel != nil && q.tunnel.Allow(now, l.shareOfTunnel()) && q.router.Allow(now, l.shareOfRouter()) {
		limit.Capacity += time.Second
	}
	return l.bucket.Allow(now, limit)
}

// chargeWith counts one more event that can no longer be refused.
func (l *limiter) chargeWith(q quota, now time.Time) {
	l.bucket.Charge(now, l.limit(), maxDebt)
	if q.tunnel != nil {
		q.tunnel.Charge(now, l.shareOfTunnel(), maxDebt)
	}
}

// A quota is the part of a limiter's rate that is guaranteed to a tunnel. The zero value guarantees
// nothing.
type quota struct{ router, tunnel *rate.SharedBucket }

// A Source holds the state that OpenFrom keeps for one router. The zero value is ready to use.
type Source struct {
	mu      sync.Mutex
	router  rate.SharedBucket
	tunnels *[32]tunnelBucket // nil until used: a Destination that only dials gets no handshakes
	next    int               // index of the next entry to reuse
}

type tunnelBucket struct {
	id     uint32
	bucket rate.SharedBucket
}

// quotaFor returns a tunnel's quota.
func (s *Source) quotaFor(tunnel uint32) quota {
	if s == nil {
		return quota{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tunnels == nil {
		s.tunnels = new([32]tunnelBucket)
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
	return quota{&s.router, &t.bucket}
}
