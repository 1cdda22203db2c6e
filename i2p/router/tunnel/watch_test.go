package tunnel

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/router/i2np"
)

// TestLostTests checks that, when all tunnel tests are lost, the pool keeps an inbound tunnel on
// which data still arrives and removes the others.
func TestLostTests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 10, unlimited)
		var lose atomic.Bool
		var received atomic.Int32
		net.setIntercept(func(from, _ *node, _ i2np.Message) (int, time.Duration) {
			if lose.Load() && from == net.order[0] {
				return 0, 0
			}
			return 1, 0
		})
		p := startPool(t, net, PoolConfig{
			Inbound: 2, Outbound: 1, InboundHops: []Hop{net.order[1].hop}, OutboundHops: []Hop{net.order[2].hop},
			Receive: func(*Inbound, i2np.Message) { received.Add(1) },
		})
		in, _ := p.Tunnels()
		busy, idle := in[0], in[1]
		send := func(in *Inbound, d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
				_ = net.order[3].Send(in.lease.Gateway, GatewayMessage(in.lease.Tunnel, i2np.New(i2np.TypeData, nil)))
			}
		}
		lose.Store(true)
		send(busy, 35*time.Second)
		if in, out := p.Tunnels(); len(in) != 1 || in[0] != busy || len(out) != 1 {
			t.Fatalf("after 35s of lost tests the pool has %d inbound and %d outbound tunnels, want the busy inbound tunnel and one outbound tunnel", len(in), len(out))
		}
		send(busy, time.Minute)
		if in, out := p.Tunnels(); len(in) != 1 || len(out) != 0 {
			t.Errorf("after another minute of lost tests the pool has %d inbound and %d outbound tunnels, want only the busy inbound tunnel", len(in), len(out))
		}
		received.Store(0)
		if send(idle, time.Second); received.Load() != 20 {
			t.Errorf("%d of 20 messages arrived on the tunnel that failed its tests", received.Load())
		}
		time.Sleep(time.Until(idle.dropAt()) + time.Second)
		if p.t.receiver(idle.number) != nil {
			t.Error("the failed tunnel outlives its lease")
		}
	})
}

// TestTunnelsWithoutPartnerCarryMessages checks that tunnels whose far ends are the same router are
// neither left unused nor judged by the delay at that router.
func TestTunnelsWithoutPartnerCarryMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 10, unlimited)
		farEnd := net.order[1]
		var mu sync.Mutex
		used := map[uint32]bool{}
		net.setIntercept(func(_, _ *node, m i2np.Message) (int, time.Duration) {
			if m.Type == i2np.TypeTunnelData {
				mu.Lock()
				defer mu.Unlock()
				used[tunnelNumber(m.Body)] = true
			}
			return 1, 0
		})
		hops := []Hop{farEnd.hop}
		p := startPool(t, net, PoolConfig{Inbound: 2, Outbound: 2, InboundHops: hops, OutboundHops: hops})
		in, out := p.Tunnels()
		time.Sleep(time.Second)
		mu.Lock()
		clear(used) // the tunnels may have carried each other's builds
		mu.Unlock()

		time.Sleep(unusedLifetime / 2)
		mu.Lock()
		for _, number := range []uint32{in[0].number, in[1].number, out[0].number, out[1].number} {
			if !used[number] {
				t.Errorf("tunnel %d has carried no message, so i2pd would delete it", number)
			}
		}
		mu.Unlock()

		net.setIntercept(func(from, to *node, _ i2np.Message) (int, time.Duration) {
			if from == net.order[0] && to == farEnd {
				return 1, rand.N(testLifetime / 2)
			}
			return 1, 0
		})
		time.Sleep(unusedLifetime)
		for _, tunnel := range []*path{in[0].path, in[1].path, out[0].path, out[1].path} {
			p.mu.Lock()
			if tunnel.dead || tunnel.slow {
				t.Error("a tunnel counts as dead or congested because the common far end has delayed a message")
			}
			p.mu.Unlock()
		}
	})
}

// TestDeadTunnelWithoutPartnerIsReplaced silences a middle hop in a pool whose only two tunnels share their far end.
func TestDeadTunnelWithoutPartnerIsReplaced(t *testing.T) {
	for _, isInbound := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			net := newNetwork(t, 10, unlimited)
			hop := func(i int) Hop { return net.order[i].hop }
			p := startPool(t, net, PoolConfig{
				Inbound: 1, InboundHops: []Hop{hop(1), hop(2), hop(3)},
				Outbound: 1, OutboundHops: []Hop{hop(4), hop(5), hop(1)},
			})
			time.Sleep(time.Minute)
			in, out := p.Tunnels()

			silent := net.order[5]
			if isInbound {
				silent = net.order[2]
			}
			net.setIntercept(func(_, to *node, m i2np.Message) (int, time.Duration) {
				if to == silent && m.Type == i2np.TypeTunnelData {
					return 0, 0
				}
				return 1, 0
			})
			time.Sleep(maxTestInterval + 2*(maxTestTimeout+sharedEndDelay))
			net.setIntercept(func(_, _ *node, _ i2np.Message) (int, time.Duration) { return 1, 0 })
			time.Sleep(time.Minute)

			nextIn, nextOut := p.Tunnels()
			isKept := slices.Contains(nextOut, out[0])
			if isInbound {
				isKept = slices.Contains(nextIn, in[0])
			}
			if isKept || len(nextIn) == 0 || len(nextOut) == 0 {
				t.Errorf("inbound = %t: dead tunnel kept = %t, with %d and %d tunnels; want a new one in its place", isInbound, isKept, len(nextIn), len(nextOut))
			}
		})
	}
}

// TestSlowNetwork checks that the timeouts adapt to a network in which builds and tests take 12 s,
// which exceeds their initial values.
func TestSlowNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 20, unlimited)
		net.latency = 1700 * time.Millisecond
		p := startPool(t, net, PoolConfig{Inbound: 2, Outbound: 2})
		time.Sleep(time.Minute)
		before := net.order[0].buildResults()[ErrNoReply.Error()]
		time.Sleep(2 * tunnelLifetime)
		waitForFullPool(t, p, time.Minute)
		if results := net.order[0].buildResults(); results[ErrDied.Error()] > 0 || results[ErrNoReply.Error()] > before {
			t.Errorf("results = %v, want no dead tunnel, and only the %d initial timeouts", results, before)
		}
	})
}

// TestFullSendQueue checks that tunnels pass their tests and are renewed although the send queue
// lets only urgent messages out.
func TestFullSendQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 10, unlimited)
		net.setIntercept(func(from, _ *node, m i2np.Message) (int, time.Duration) {
			if from == net.order[0] && !m.Urgent {
				return 0, 0
			}
			return 1, 0
		})
		p := startPool(t, net, PoolConfig{Inbound: 2, Outbound: 2})
		time.Sleep(tunnelLifetime)
		waitForFullPool(t, p, time.Minute)
		if results := net.order[0].buildResults(); len(results) != 1 {
			t.Errorf("build results with a full send queue = %v, want only successes", results)
		}
	})
}

// TestCongestedOutbound checks that traffic leaves an outbound tunnel whose first hop is congested,
// and that the other tunnels are kept.
func TestCongestedOutbound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 40, unlimited)
		var congested atomic.Uint32
		net.setIntercept(func(_, _ *node, m i2np.Message) (int, time.Duration) {
			if m.Type == i2np.TypeTunnelData && tunnelNumber(m.Body) == congested.Load() {
				return 1, 1500 * time.Millisecond
			}
			return 1, 0
		})
		p := startPool(t, net, PoolConfig{Inbound: 4, Outbound: 4})
		slow := p.Outbound(0)
		congested.Store(slow.number)
		time.Sleep(time.Minute)
		for key := range uint64(50) {
			if p.Outbound(key) == slow {
				t.Fatal("the congested tunnel is still used")
			}
		}
		if _, out := p.Tunnels(); len(out) < 5 || net.order[0].buildResults()[ErrSlow.Error()] != 1 {
			t.Errorf("pool has %d outbound tunnels with build results %v; want one replacement for the congested tunnel", len(out), net.order[0].buildResults())
		}
	})
}
