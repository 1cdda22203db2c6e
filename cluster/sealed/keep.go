package sealed

import (
	"context"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

const (
	// DialTimeout is the timeout for connecting to a router or frontend. It is short because the
	// operating system's own connection retries soon become too infrequent.
	DialTimeout = 5 * time.Second

	retryDelay   = 500 * time.Millisecond
	maxFlapDelay = 16 * time.Second
)

// Keep calls use repeatedly until ctx is canceled. The delay between calls doubles while
// connections are short-lived, since each connection changes the LeaseSet twice: when it is
// established, and when it is lost.
func Keep(ctx context.Context, use func() (wasUp bool)) {
	flapping := retry.Backoff{Min: retryDelay, Max: maxFlapDelay}
	for ctx.Err() == nil {
		start := time.Now()
		delay := retryDelay
		if wasUp := use(); time.Since(start) > maxFlapDelay {
			flapping.Reset()
		} else if wasUp {
			delay = flapping.Next()
		}
		retry.Sleep(ctx, delay)
	}
}
