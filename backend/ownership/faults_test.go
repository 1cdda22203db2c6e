package ownership_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/testkit/tcptest"
	"github.com/onelease/onelease/raftstate/ledger"
)

// TestDistantOwner checks that a distant owner keeps the Destination through retransmissions and a
// broken connection although a nearby backend stands by, and loses it after a long silence.
func TestDistantOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, balancers := startCluster(t, 1)
		path := &tcptest.Path{RoundTrip: 300 * time.Millisecond}
		far := joinWith(ctx, t, balancers, "far", path.Connect)
		owned := await(ctx, t, "far owns the Destination", far.began)
		near := join(ctx, t, balancers, "near")
		time.Sleep(5 * time.Second)

		path.Lose(3)
		if _, err := far.sign(owned.Key); err != nil || path.Connections() != 1 {
			t.Errorf("Sign during retransmissions = %v with %d connections, want nil with 1", err, path.Connections())
		}
		path.Break()
		time.Sleep(10 * time.Second)
		if len(near.began) > 0 || path.Connections() != 2 {
			t.Fatalf("%d takeovers and %d connections, want 0 and 2", len(near.began), path.Connections())
		}
		path.Lose(5)
		time.Sleep(8 * time.Second)
		if len(near.began) == 0 {
			t.Error("silent owner was not replaced")
		}
		time.Sleep(20 * time.Second) // wait until no dial is in progress
	})
}

// TestSilentBalancer checks that the status names a balancer's silence, and not the canceled request.
func TestSilentBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, balancers := startCluster(t, 1)
		path := &tcptest.Path{RoundTrip: 20 * time.Millisecond}
		m := joinWith(ctx, t, balancers, "a", path.Connect)
		await(ctx, t, "the backend owns the Destination", m.began)

		path.Lose(8)
		for m.Status().Err == nil && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		if got, want := fmt.Sprint(m.Status().Err), "no leader responds"; got != want {
			t.Errorf("Status().Err = %q, want %q", got, want)
		}
		time.Sleep(5 * time.Minute) // wait until no dial is in progress
	})
}

// TestGreedyOwner checks that an owner that continuously requests leases lasting a day gets valid
// LeaseSets at a bounded rate, and that its successor is served.
func TestGreedyOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, balancers := startCluster(t, 1)
		greedy := join(ctx, t, balancers, "a")
		await(ctx, t, "a owns the Destination", greedy.began)
		next := join(ctx, t, balancers, "b")
		for range 60 {
			ls, err := greedy.requestFor(24 * time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			if time.Until(ls.Published) > ledger.MaxAhead || ls.Leases[0].End.Sub(ls.Published) > i2p.MaxLeaseSetLife {
				t.Fatalf("at %v: LeaseSet dated %v with a lease until %v, want both within their limits", time.Now(), ls.Published, ls.Leases[0].End)
			}
		}
		greedy.disconnect(true)
		if _, err := next.sign(await(ctx, t, "b owns the Destination", next.began).Key); err != nil {
			t.Errorf("successor's Sign = %v, want nil", err)
		}
	})
}
