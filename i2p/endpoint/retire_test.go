package endpoint_test

import (
	"context"
	"testing"
	"time"
)

// TestRetire checks that existing visitors immediately get a newer LeaseSet whenever a successor
// process publishes one.
func TestRetire(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		site := newHost(ctx, t, false)
		network.join(ctx, site)
		for i := range 20 {
			time.Sleep(20 * time.Second)
			successorDate := site.publisher.Retire(time.Now())
			time.Sleep(time.Second)
			if published := site.publisher.Status().Published; !published.After(successorDate) {
				t.Fatalf("the successor's LeaseSet %d is dated %v after the one sent to existing visitors, want it earlier", i, successorDate.Sub(published))
			}
		}
	})
}
