package samclient

import (
	"context"
	"fmt"
	"time"
)

// Until calls try until it succeeds, and returns its last error if the timeout expires first. Tests
// need it because real routers do not announce when they are ready, and lose the first messages.
func Until(ctx context.Context, timeout time.Duration, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	retry := time.NewTicker(200 * time.Millisecond)
	defer retry.Stop()
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("timed out after %v: %w", timeout, err)
		case <-retry.C:
		}
	}
}
