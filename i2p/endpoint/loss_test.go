package endpoint_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
)

// TestLostWithLeader checks that idle visitors are notified once the next leader has signed a
// LeaseSet, when a router is lost together with the cluster's leader. That happens when both run on
// one machine.
func TestLostWithLeader(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		site, visitor := newHost(ctx, t, false), newHost(ctx, t, true)
		var leaderDown atomic.Bool
		site.publisher = endpoint.NewPublisher(endpoint.PublisherConfig{Keys: site.keys, Endpoint: site.endpoint, Commit: func(*i2p.LeaseSet2) error {
			if leaderDown.Load() {
				return errors.New("no leader")
			}
			return nil
		}})
		go site.publisher.Run(ctx)
		lost := network.join(ctx, site)
		network.join(ctx, site)
		network.join(ctx, visitor)
		for _, h := range []*streamingParty{site, visitor} {
			if err := h.endpoint.Ready(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := site.stack.Listen(80); err != nil {
			t.Fatal(err)
		}
		visitor.dial(ctx, t, site.keys.Destination).Close()
		time.Sleep(time.Minute)
		hasLostLease := func() bool {
			return slices.ContainsFunc(visitor.endpoint.LeaseSet(site.keys.Destination.Hash()).Leases, lost.lease.SameTunnel)
		}
		if !hasLostLease() {
			t.Fatal("the visitor lacks the router's lease before the loss")
		}
		leaderDown.Store(true)
		lost.hung.Store(true)
		if site.publisher.Forget(lost.link) == nil {
			t.Error("Forget without a leader succeeded, want an error")
		}
		lost.link.Close()
		time.Sleep(time.Second)
		leaderDown.Store(false)
		time.Sleep(3 * time.Second)
		if hasLostLease() {
			t.Error("the visitor still has the lost router's lease after a new leader signed")
		}
	})
}
