package ownership_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/tcptest"
)

// TestDistantOwner checks that a distant owner keeps the Destination through retransmissions and a
// broken connection although a nearby backend stands by, and loses it after a long silence.
func TestDistantOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, balancers := startCluster(t, 1)
		path := &tcptest.Path{RoundTrip: 300 * time.Millisecond}
		far := joinWith(ctx, t, balancers, "far", path.Connect)
		await(ctx, t, "far owns the Destination", far.began)
		near := join(ctx, t, balancers, "near")
		time.Sleep(5 * time.Second)

		path.Lose(3)
		if planned := far.hasPlanner(); !planned || path.Connections() != 1 {
			t.Errorf("orders during retransmissions: %t, with %d connections; want true with 1", planned, path.Connections())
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
	switches.SkipUnlessSlow(t)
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
