package tunnel

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

func suppliedLease(p *Pool, order uint64) (i2p.Lease, bool) {
	tunnels, _ := p.Supplied()
	if i := slices.IndexFunc(tunnels, func(s Supplied) bool { return s.Order == order }); i >= 0 {
		return tunnels[i].Lease, true
	}
	return i2p.Lease{}, false
}

// TestSupply follows an order from its build to its end.
func TestSupply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 20, unlimited).order[0]
		n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
		p := n.tunnels.NewPool(PoolConfig{Supplying: true})
		time.Sleep(time.Minute)
		if tunnels, ok := p.Supplied(); !ok || len(tunnels) != 2 {
			t.Fatalf("tunnels without an order = %v, want 2 spares", tunnels)
		}
		spare := p.Spare()
		gateway := spare.Hops()[0]
		p.Order([]Order{{ID: 1, Within: 30 * time.Second, Gateways: []i2p.Hash{{1}, gateway}}, {ID: 2, Within: time.Second}, {ID: 3}})
		time.Sleep(10 * time.Second)
		lease, _ := suppliedLease(p, 1)
		if lease.Gateway != gateway {
			t.Errorf("gateway = %v, want %v, the first known one of the order", lease.Gateway, gateway)
		}
		if _, ok := suppliedLease(p, 3); ok {
			t.Error("an order without a deadline was built")
		}
		for range 20 {
			if p.Spare() != spare {
				t.Fatal("replies use another tunnel than the first spare")
			}
		}

		p.Order([]Order{{ID: 1}})
		if _, ok := suppliedLease(p, 2); ok {
			t.Error("a tunnel is reported although its order was withdrawn")
		}
		time.Sleep(time.Until(lease.End) + 35*time.Second)
		if got, _ := suppliedLease(p, 1); got != lease {
			t.Errorf("lease 35 s after its ten minutes = %v, want %v", got, lease)
		}
		time.Sleep(time.Minute)
		if got, ok := suppliedLease(p, 1); ok {
			t.Errorf("lease after its end = %v, want none", got)
		}
	})
}
