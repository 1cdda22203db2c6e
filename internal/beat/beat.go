// Package beat makes periodic work coincide. Waking up costs an idle process more than the work does, so
// all waits end at a multiple of their interval on the wall clock. Intervals should be multiples of each other.
//
//	for beat.Sleep(ctx, time.Second) {
//		check()
//	}
package beat

import (
	"context"
	"iter"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// Until returns the time from now until a multiple of interval, which is between a half and one and a half
// intervals away. A timer that has fired slightly early thus does not fire twice.
func Until(now time.Time, interval time.Duration) time.Duration {
	return now.Add(interval * 3 / 2).Truncate(interval).Sub(now)
}

// Sleep waits as long as Until says. It returns false if ctx is done first.
func Sleep(ctx context.Context, interval time.Duration) bool {
	return retry.Sleep(ctx, Until(time.Now(), interval))
}

// Ticks yields at each multiple of interval, until done is closed.
func Ticks(done <-chan struct{}, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		timer := time.NewTimer(Until(time.Now(), interval))
		defer timer.Stop()
		for {
			select {
			case <-done:
				return
			case now := <-timer.C:
				if !yield(now) {
					return
				}
				timer.Reset(Until(time.Now(), interval))
			}
		}
	}
}
