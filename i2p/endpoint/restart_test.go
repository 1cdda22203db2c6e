package endpoint_test

import (
	"context"
	"slices"
	"testing"
	"time"
)

// TestRollingRestart restarts all three routers of a site within 24 s, while a visitor is idle. A
// stock router caches a LeaseSet until it expires, so the visitor cannot reach the site unless its
// cached LeaseSet lists a working lease.
func TestRollingRestart(t *testing.T) {
	for _, c := range []struct {
		name string
		// idle is the age of the visitor's only lease, which lasts nine minutes.
		idle time.Duration
		// outboundDelay is how long after its inbound tunnel a restarted router gets an outbound one.
		outboundDelay time.Duration
		lockedOut     bool
	}{
		{name: "visitor is reachable", idle: time.Minute},
		{name: "outbound tunnels come late", idle: time.Minute, outboundDelay: 20 * time.Second},
		// Nothing can reach this visitor, which is why a drain waits for the leases to expire.
		{name: "visitor's leases have expired", idle: 9*time.Minute + time.Second, lockedOut: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
				site, visitor := newHost(ctx, t, false), newHost(ctx, t, true)
				network.join(ctx, visitor)
				time.Sleep(c.idle - 40*time.Second)
				routers := []*fakeRouter{network.join(ctx, site), network.join(ctx, site), network.join(ctx, site)}
				if _, err := site.stack.Listen(80); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Second)
				visitor.dial(ctx, t, site.keys.Destination).Close()
				time.Sleep(30 * time.Second)
				site.stack.Close() // no stream remains, so the visitor counts as idle
				visitor.stack.Close()

				for _, old := range routers {
					old.hung.Store(true)
					if err := site.publisher.Forget(old.link); err != nil {
						t.Fatal(err)
					}
					old.link.Close()
					time.Sleep(4 * time.Second)
				}
				for i := range routers {
					routers[i] = network.join(ctx, site)
					routers[i].sendsFrom.Store(time.Now().Add(c.outboundDelay).UnixNano())
					time.Sleep(4 * time.Second)
				}
				time.Sleep(time.Minute)
				cached := visitor.endpoint.LeaseSet(site.keys.Destination.Hash())
				live := slices.ContainsFunc(routers, func(r *fakeRouter) bool { return slices.ContainsFunc(cached.Leases, r.lease.SameTunnel) })
				if lockedOut := !live && time.Now().Before(cached.Expires); lockedOut != c.lockedOut {
					t.Errorf("visitor locked out = %v, want %v; its leases: %v", lockedOut, c.lockedOut, cached.Leases)
				}
			})
		})
	}
}
