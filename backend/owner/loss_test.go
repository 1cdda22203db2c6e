package owner

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
)

// TestOrdersThatReflectALoss gives an owner a sequence of orders about a router that is down.
func TestOrdersThatReflectALoss(t *testing.T) {
	type step struct {
		lastLoss    *uint64
		awaited     bool
		newLeaseSet bool
	}
	none, first, second := new(uint64(0)), new(uint64(7)), new(uint64(8))
	for name, test := range map[string]struct {
		steps []step
		want  []bool
	}{
		"each number counts once":  {[]step{{none, false, true}, {first, false, true}, {first, false, true}, {second, false, false}}, []bool{false, true, false, true}},
		"the owner attaches again": {[]step{{first, false, true}, {none, false, false}, {first, false, false}}, []bool{true, false, false}},
		"a drained router stops":   {[]step{{none, true, false}, {none, false, false}, {none, false, true}}, []bool{false, false, false}},
	} {
		o := New(Config{})
		o.addLocked("a", "a:1")
		var got []bool
		for _, s := range test.steps {
			route := &controlpb.OwnerOrders_Route{Name: "a", Address: "a:1"}
			if s.awaited {
				route.AwaitedMs = 6000
			}
			orders := &controlpb.OwnerOrders{Routes: []*controlpb.OwnerOrders_Route{route}, LastLoss: s.lastLoss}
			got = append(got, o.takeLossLocked(orders, s.newLeaseSet))
			o.setRoutesLocked(orders.GetRoutes())
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: losses = %v, want %v", name, got, test.want)
		}
	}
}

func TestWaitOutlastsASlowElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(Config{}).addLocked("a", "a:1")
		r.setAwaitedLocked(6 * time.Second)
		time.Sleep(time.Minute)
		if got := r.awaitedMsLocked(); got <= 0 {
			t.Errorf("reported wait = %d ms, want some, since no leader has ended it", got)
		}
		r.setAwaitedLocked(0)
		if got := r.awaitedMsLocked(); got != 0 {
			t.Errorf("reported wait after its end = %d ms, want 0", got)
		}
	})
}

func TestRouterIsWithdrawnOnlyIfItLeftFirst(t *testing.T) {
	for _, test := range []struct {
		state     controlpb.ConnState
		hasLeft   bool
		isAwaited bool
		want      bool
	}{
		{ctlwire.Down, true, false, true},
		{ctlwire.Down, false, false, false},
		{ctlwire.Up, true, false, false},  // an ordinary drain must not become a fast one
		{ctlwire.Down, true, true, false}, // not even during a restart
	} {
		r := &route{state: test.state}
		if test.isAwaited {
			r.setAwaitedLocked(time.Second)
		}
		if test.hasLeft {
			r.leftAt = time.Now()
		}
		if got := r.isWithdrawnLocked(); got != test.want {
			t.Errorf("%+v: isWithdrawnLocked = %v", test, got)
		}
	}
}
