// Package rate limits the rate of events with a token bucket.
//
//	var pings rate.Bucket
//	if pings.Allow(time.Now(), rate.PerSecond(50, time.Second)) { ... }
//
// Unlike golang.org/x/time/rate.Limiter, a Bucket is a single time, and its zero value is full. So
// tables with an entry for each peer can hold it by value, and the packet path allocates nothing.
package rate

import (
	"sync"
	"time"
)

// A Limit is a rate and a burst. Tokens are measured in the time that it takes to earn them.
type Limit struct {
	Cost     time.Duration // of one event
	Capacity time.Duration // of the bucket; a burst has Capacity/Cost events
}

// PerSecond returns a Limit of n events per second, whose burst is what that rate allows in the
// given time, but at least one event. If n is not positive, the Limit allows nothing.
func PerSecond(n float64, burst time.Duration) Limit {
	if n <= 0 {
		return Limit{Cost: 24 * time.Hour}
	}
	cost := time.Duration(float64(time.Second) / n)
	return Limit{Cost: cost, Capacity: max(burst, cost)}
}

// A Bucket holds tokens. The zero value is full. It is not safe for concurrent use.
type Bucket struct{ fullAt time.Time }

// missing returns the tokens that the bucket lacks. They exceed its capacity if it is in debt.
func (b *Bucket) missing(now time.Time) time.Duration { return max(b.fullAt.Sub(now), 0) }

// Allow takes an event's tokens if the bucket has them, and reports whether it did.
func (b *Bucket) Allow(now time.Time, l Limit) bool {
	missing := b.missing(now) + l.Cost
	if missing > l.Capacity {
		return false
	}
	b.fullAt = now.Add(missing)
	return true
}

// Reserve takes an event's tokens even if that leaves a debt, and returns the time from which the
// event is within the limit. That time may have passed.
func (b *Bucket) Reserve(now time.Time, l Limit) time.Time {
	b.fullAt = now.Add(b.missing(now) + l.Cost)
	return b.fullAt.Add(-l.Capacity)
}

// Charge takes the tokens of an event that can no longer be refused, but forgives any debt beyond
// maxDebt.
func (b *Bucket) Charge(now time.Time, l Limit, maxDebt time.Duration) {
	b.fullAt = now.Add(min(b.missing(now)+l.Cost, l.Capacity+maxDebt))
}

// A SharedBucket is a Bucket that is safe for concurrent use.
type SharedBucket struct {
	mu     sync.Mutex
	bucket Bucket
}

// Allow is like Bucket.Allow.
func (s *SharedBucket) Allow(now time.Time, l Limit) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bucket.Allow(now, l)
}

// Reserve is like Bucket.Reserve.
func (s *SharedBucket) Reserve(now time.Time, l Limit) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bucket.Reserve(now, l)
}

// Charge is like Bucket.Charge.
func (s *SharedBucket) Charge(now time.Time, l Limit, maxDebt time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bucket.Charge(now, l, maxDebt)
}
