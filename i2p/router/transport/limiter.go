package transport

import (
	"time"

	"github.com/onelease/onelease/internal/rate"
)

// A Limiter bounds the bandwidth of many sessions in one direction. A nil Limiter has no limit.
type Limiter struct {
	bytesPerSecond int
	bucket         rate.SharedBucket
}

// burst is how much idle time a Limiter accumulates as credit for a burst.
const burst = 100 * time.Millisecond

// NewLimiter returns a Limiter for a rate in bytes per second, or nil if the rate is not positive.
func NewLimiter(bytesPerSecond int) *Limiter {
	if bytesPerSecond <= 0 {
		return nil
	}
	return &Limiter{bytesPerSecond: bytesPerSecond}
}

// Reserve charges n bytes, and returns the time until which the session must pause.
func (l *Limiter) Reserve(now time.Time, n int) time.Time {
	if l == nil {
		return now
	}
	cost := time.Duration(n) * time.Second / time.Duration(l.bytesPerSecond)
	return l.bucket.Reserve(now, rate.Limit{Cost: cost, Capacity: burst})
}

// Wait blocks until n bytes may pass. It returns ErrClosed if stop is closed first.
func (l *Limiter) Wait(stop <-chan struct{}, n int) error {
	now := time.Now()
	d := l.Reserve(now, n).Sub(now)
	if d <= 0 {
		return nil
	}
	select {
	case <-time.After(d):
		return nil
	case <-stop:
		return ErrClosed
	}
}
