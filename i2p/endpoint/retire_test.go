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
			before := site.publisher.Status().Published
			site.publisher.Retire()
			time.Sleep(time.Second)
			if published := site.publisher.Status().Published; !published.After(before) {
				t.Fatalf("after the successor's LeaseSet %d, that of existing visitors is dated %v, want a date after %v", i, published, before)
			}
		}
	})
}
