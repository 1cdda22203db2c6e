package tunnel

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestPublication checks that a publishing pool uses neither its leases nor its visitors' outbound
// tunnels for stores, even when a tunnel has just died.
func TestPublication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 20, unlimited).order[0]
		n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
		p := n.tunnels.NewPool(PoolConfig{Supplying: true, Outbound: 3})
		p.Order([]Order{{ID: 1, Within: time.Second}, {ID: 2, Within: time.Second}})
		time.Sleep(time.Minute)
		if p.Reserved() != nil {
			t.Fatal("a pool that does not publish has a reserved tunnel")
		}
		p.StartPublication()
		time.Sleep(time.Minute)
		reserved := p.Reserved()
		if _, out := p.Tunnels(); reserved == nil || len(out) < 3 || slices.Contains(out, reserved) {
			t.Fatalf("reserved tunnel = %v, outbound tunnels = %v; want one, and 3 others", reserved, out)
		}

		first := p.Spare()
		p.mu.Lock()
		for _, path := range slices.Concat(p.inbound.paths, p.stores.paths) {
			path.dead = true
		}
		p.mu.Unlock()
		second := p.Spare()
		tunnels, _ := p.Supplied()
		if second == first || !slices.Contains(tunnels, Supplied{Lease: second.Lease()}) {
			t.Errorf("reply tunnel after the first spare died = %v, want the other spare among %v", second.Lease(), tunnels)
		}
		p.wake()
		time.Sleep(time.Minute)
		if next := p.Reserved(); next == nil || next == reserved {
			t.Errorf("reserved tunnel a minute after its death = %v, want a new one", next)
		}

		time.Sleep(publishingTimeout + 10*time.Minute)
		if p.Reserved() != nil {
			t.Error("the reserved tunnel is still renewed after the pool has stopped publishing")
		}
	})
}

// An unluckyRouter finds no hops for a Destination's ordinary outbound tunnels, until it is lucky.
type unluckyRouter struct {
	Router
	isLucky atomic.Bool
}

func (u *unluckyRouter) Choose(r Request) ([]Hop, error) {
	if isOrdinary := !r.Exploratory && !r.Inbound && !r.Listed; isOrdinary && !u.isLucky.Load() {
		return nil, ErrNoTunnel
	}
	return u.Router.Choose(r)
}

// TestReservedTunnelComesSecond checks that publication takes no hops before visitors have an outbound tunnel.
func TestReservedTunnelComesSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var router unluckyRouter
		n := newNetwork(t, 20, func(i int, cfg *Config) {
			unlimited(i, cfg)
			if i == 0 {
				router.Router, cfg.Router = cfg.Router, &router
			}
		}).order[0]
		n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
		p := n.tunnels.NewPool(PoolConfig{Supplying: true, Outbound: 3})
		p.StartPublication()
		time.Sleep(time.Minute)
		if p.Reserved() != nil {
			t.Fatal("the pool's only outbound tunnel is the reserved one")
		}

		router.isLucky.Store(true)
		time.Sleep(time.Minute)
		if p.Reserved() == nil {
			t.Error("the pool has no reserved tunnel a minute after the others could be built")
		}
	})
}
