// Package retry waits between attempts.
//
//	for ctx.Err() == nil {
//		err := connect(ctx)
//		retry.Pause(ctx, wait)
//		wait = min(2*wait, maxWait)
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
