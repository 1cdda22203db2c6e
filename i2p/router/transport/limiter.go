package transport

import (
	"sync"
	"time"
)

// A Limiter bounds the bandwidth of many sessions in one direction. A nil Limiter has no limit.
type Limiter struct {
	rate int // bytes per second

	mu   sync.Mutex
	next time.Time // the time at which all reserved bytes will have passed at the rate
}

// burst is how much idle time a Limiter accumulates as credit for a burst.
const burst = 100 * time.Millisecond

// NewLimiter returns a Limiter for a rate in bytes per second, or nil if the rate is not positive.
func NewLimiter(rate int) *Limiter {
	if rate <= 0 {
		return nil
	}
	return &Limiter{rate: rate}
}

// Reserve charges n bytes, and returns the time until which the session must pause.
func (l *Limiter) Reserve(now time.Time, n int) time.Time {
	if l == nil {
		return now
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if earliest := now.Add(-burst); l.next.Before(earliest) {
		l.next = earliest
	}
	l.next = l.next.Add(time.Duration(n) * time.Second / time.Duration(l.rate))
	return l.next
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
