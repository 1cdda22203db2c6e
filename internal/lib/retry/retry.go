// Package retry waits between attempts.
//
//	for ctx.Err() == nil {
//		err := connect(ctx)
//		retry.Pause(ctx, wait)
//		wait = min(2*wait, longest)
//	}
package retry

import (
	"context"
	"math/rand/v2"
	"time"
)

// Sleep waits for d, or until ctx ends. It reports whether all of d has passed.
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

// Pause is Sleep for a random time between half of d and d, so that clients that have lost
// the same server do not come back together. d must be 2 ns at least.
func Pause(ctx context.Context, d time.Duration) bool { return Sleep(ctx, d/2+rand.N(d/2)) }
