package endpoint_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
)

// TestDates checks that LeaseSets are not dated ahead of the clock, however often tunnels change.
// The only exception is the LeaseSet after a router loss, which is signed immediately.
func TestDates(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		site := newHost(ctx, t, false)
		routers := []*fakeRouter{network.join(ctx, site), network.join(ctx, site), network.join(ctx, site)}
		for i := range 100 {
			r := routers[i%len(routers)]
			r.lease.Tunnel = uint32(1000 + i)
			site.publisher.Report(r.link, []i2p.Lease{r.lease}, network.publish)
			time.Sleep(300 * time.Millisecond)
			if clockLead := time.Until(site.publisher.Status().Published); clockLead > 0 {
				t.Fatalf("after change %d the LeaseSet is dated %v ahead", i, clockLead)
			}
		}
		if err := site.publisher.Forget(routers[0].link); err != nil {
			t.Fatal(err)
		}
		if n := site.publisher.Status().Leases; n != 2 {
			t.Errorf("%d leases after losing one of three routers, want 2", n)
		}
		time.Sleep(3 * time.Second)
		published, err := routers[0].FindLeaseSet(ctx, site.keys.Destination.Hash())
		if err != nil {
			t.Fatal(err)
		}
		listed := map[uint32]bool{}
		for _, l := range published.Leases {
			listed[l.Tunnel] = true
		}
		if len(listed) != 2 || !listed[routers[1].lease.Tunnel] || !listed[routers[2].lease.Tunnel] {
			t.Errorf("published tunnels = %v, want the newest tunnel of each remaining router", listed)
		}
	})
}

// TestClockBehind checks that new tunnels are still listed promptly when LeaseSets must be dated
// ahead, because the clock was set back or the leader's clock differs.
func TestClockBehind(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		site := newHost(ctx, t, false)
		last := time.Now().Add(time.Hour)
		publisher := endpoint.NewPublisher(endpoint.PublisherConfig{Keys: site.keys, Endpoint: site.endpoint, Commit: func(ls *i2p.LeaseSet2) error {
			last = last.Add(time.Second)
			ls.Published, ls.Expires = last, last.Add(time.Minute)
			return nil
		}})
		go publisher.Run(ctx)
		for i := range 3 {
			publisher.Report(i, []i2p.Lease{{Tunnel: uint32(i + 1), End: time.Now().Add(9 * time.Minute)}}, network.publish)
			time.Sleep(6 * time.Second)
			if n := publisher.Status().Leases; n != i+1 {
				t.Errorf("%d leases are listed, want %d", n, i+1)
			}
		}
	})
}

// TestPublishSoon checks that a program that starts listening soon after startup publishes no
// LeaseSet with the unpublished flag.
func TestPublishSoon(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		site := newHost(ctx, t, true)
		var published atomic.Int32
		publish := func(_ context.Context, signed []byte) error {
			ls, _, err := i2p.ParseLeaseSet2(signed)
			if err == nil && ls.Flags&i2p.FlagUnpublished != 0 {
				t.Error("published a LeaseSet with FlagUnpublished")
			}
			published.Add(1)
			return err
		}
		site.publisher.Report(1, []i2p.Lease{{Tunnel: 1, End: time.Now().Add(9 * time.Minute)}}, publish)
		if err := site.endpoint.Ready(ctx); err != nil {
			t.Fatal(err)
		}
		site.publisher.Publish()
		time.Sleep(3 * time.Second)
		if n := published.Load(); n != 1 {
			t.Errorf("%d LeaseSets were published, want 1", n)
		}
	})
}

// TestPublishAgain checks that a LeaseSet is published again when the floodfills that held it are
// gone, even if no tunnel has changed.
func TestPublishAgain(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		site := newHost(ctx, t, false)
		r := network.join(ctx, site)
		self := site.keys.Destination.Hash()
		for range 3 {
			time.Sleep(2 * time.Minute)
			if _, err := r.FindLeaseSet(ctx, self); err != nil {
				t.Fatal(err)
			}
			network.mu.Lock()
			delete(network.leaseSets, self)
			network.mu.Unlock()
		}
	})
}

// TestPublishSeldom checks that LeaseSets are published as rarely as by i2pd, that the newest one
// is eventually published, and that a router loss is published immediately.
func TestPublishSeldom(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		site := newHost(ctx, t, false)
		var newest atomic.Pointer[i2p.LeaseSet2]
		var published atomic.Int32
		publish := func(_ context.Context, signed []byte) error {
			ls, _, err := i2p.ParseLeaseSet2(signed)
			newest.Store(ls)
			published.Add(1)
			return err
		}
		lease := func(tunnel uint32) []i2p.Lease {
			return []i2p.Lease{{Tunnel: tunnel, End: time.Now().Add(9 * time.Minute)}}
		}
		site.publisher.Report("lost", lease(1000), publish)
		const changes = 60
		for i := range uint32(changes) {
			site.publisher.Report("other", lease(i+1), publish)
			time.Sleep(5 * time.Second)
		}
		if n := published.Load(); n < 8 || n > 5*changes/20+1 {
			t.Errorf("%d LeaseSets were published in %d s, want about one per 20 s", n, 5*changes)
		}
		time.Sleep(20 * time.Second)
		if l := newest.Load().Leases; len(l) != 2 || l[0].Tunnel != changes {
			t.Errorf("published leases = %v, want 2 with the newest tunnel first", l)
		}
		site.publisher.Report("other", lease(changes+1), publish)
		time.Sleep(time.Second)
		if err := site.publisher.Forget("lost"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if l := newest.Load().Leases; len(l) != 1 {
			t.Errorf("published leases a second after a loss = %v, want 1 lease", l)
		}
	})
}

// TestLostWithoutLeader checks that, if a router is lost while the cluster's leader is briefly
// unavailable, a LeaseSet without that router's tunnels is published as soon as the leader is back.
func TestLostWithoutLeader(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, _ *fakeNetwork) {
		site := newHost(ctx, t, false)
		var leaderDown atomic.Bool
		publisher := endpoint.NewPublisher(endpoint.PublisherConfig{Endpoint: site.endpoint, Sign: func(ls *i2p.LeaseSet2) ([]byte, error) {
			if leaderDown.Load() {
				return nil, errors.New("no leader")
			}
			ls.Destination, ls.Published = site.keys.Destination, time.Now().Add(3*time.Second).Truncate(time.Second) // the leader's clock is ahead
			ls.Expires = endpoint.Expiry(ls.Published, ls.Leases)
			return ls.Sign(site.keys)
		}})
		go publisher.Run(ctx)
		var newest atomic.Pointer[i2p.LeaseSet2]
		publish := func(_ context.Context, signed []byte) error {
			ls, _, err := i2p.ParseLeaseSet2(signed)
			newest.Store(ls)
			return err
		}
		lease := func(tunnel uint32) []i2p.Lease {
			return []i2p.Lease{{Tunnel: tunnel, End: time.Now().Add(9 * time.Minute)}}
		}
		publisher.Report("lost", lease(1), publish)
		publisher.Report("other", lease(2), publish)
		time.Sleep(5 * time.Second)
		publisher.Report("other", lease(3), publish) // leaves a publication pending
		time.Sleep(300 * time.Millisecond)
		leaderDown.Store(true)
		_ = publisher.Forget("lost")
		time.Sleep(500 * time.Millisecond)
		leaderDown.Store(false)
		lost := time.Now()
		for range 60 {
			time.Sleep(time.Second)
			if l := newest.Load().Leases; len(l) == 1 {
				break
			}
		}
		if d := time.Since(lost); d > 5*time.Second {
			t.Errorf("the lost router's tunnels stayed published for %v after the leader returned, want at most 5s", d)
		}
	})
}
