// Package retry waits between attempts.
//
//	backoff := retry.Backoff{Min: time.Second, Max: time.Minute}
//	for connect(ctx) != nil && retry.Sleep(ctx, retry.Jitter(backoff.Next())) {
//	}
package retry

import (
	"context"
	"math/rand/v2"
	"time"
)

// Sleep waits for d or until ctx is done. It reports whether the full duration elapsed.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Pause is like Sleep but waits for a random time between d/2 and d, so that clients that lost the
// same server do not reconnect simultaneously. d must be at least 2 ns.
func Pause(ctx context.Context, d time.Duration) bool { return Sleep(ctx, d/2+rand.N(d/2)) }

// A Backoff yields delays that double from Min up to Max. It is not safe for concurrent use.
type Backoff struct {
	Min, Max time.Duration

	last time.Duration // 0 before the first delay
}

// Next returns the next delay, without jitter.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, b.Min), b.Max)
	return b.last
}

// Reset makes Min the next delay.
func (b *Backoff) Reset() { b.last = 0 }

// Jitter returns a random duration from 0.5 to 1.5 times d, which must be positive.
func Jitter(d time.Duration) time.Duration { return d/2 + rand.N(d) }
