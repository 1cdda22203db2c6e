package tunnel

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/mimic"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/test/switches"
)

// TestListedTunnels checks that the leases of a pool look like those of one i2pd: tunnels
// expire in step, each after ten minutes, and a replacement has the same gateway.
func TestListedTunnels(t *testing.T) {
	switches.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		const renewal, replacement = 2, 7 // seconds after whole quarters of a minute
		net := newNetwork(t, 60, unlimitedHops)
		n := net.order[0]
		n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
		leases := n.tunnels.NewPool(PoolConfig{Inbound: mimic.Tunnels, Rhythm: replacement*15 + renewal}).Leases
		waitFor(t, "full set of listed tunnels", time.Minute, func() bool { return len(leases()) == mimic.Tunnels })
		start := time.Now()
		sameGateway, newGateway, incompleteSeconds := 0, 0, 0 // new leases with and without the previous gateway, and seconds with leases missing
		oldLeases := leases()
		for time.Since(start) < 70*time.Minute {
			time.Sleep(time.Second)
			newLeases := leases()
			for _, l := range newLeases {
				if slices.Contains(oldLeases, l) {
					continue
				}
				if left := time.Until(l.End); left > tunnelLifetime || left < tunnelLifetime-minBuildTimeout {
					t.Errorf("a new lease expires in %v, want nearly the full tunnel lifetime", left)
				}
				if step := l.End.Unix() % 15; time.Since(start) > tunnelLifetime && step != renewal && step != replacement {
					t.Errorf("a lease expires at %v, want the renewal or replacement phase of the 15 s schedule", l.End)
				}
				if slices.ContainsFunc(oldLeases, func(old i2p.Lease) bool { return old.Gateway == l.Gateway }) {
					sameGateway++
				} else {
					newGateway++
				}
			}
			for _, old := range oldLeases {
				if age := tunnelLifetime - time.Until(old.End); !slices.Contains(newLeases, old) && age < 570*time.Second {
					t.Errorf("a tunnel was replaced after %v, want at least 570s", age)
				}
			}
			if len(newLeases) == 0 || len(newLeases) > mimic.Tunnels {
				t.Errorf("the pool lists %d leases, want %d", len(newLeases), mimic.Tunnels)
			}
			if len(newLeases) < mimic.Tunnels {
				incompleteSeconds++
			}
			oldLeases = newLeases
		}
		if incompleteSeconds > 5*60 {
			t.Errorf("for %d s there were fewer than %d leases, want at most 300 s", incompleteSeconds, mimic.Tunnels)
		}
		if sameGateway < 5*newGateway || sameGateway < 25 {
			t.Errorf("%d new leases kept a previous gateway and %d did not, want at least 25 and five times as many kept", sameGateway, newGateway)
		}
	})
}

// TestOnlyTunnel checks that a Destination's only tunnel is replaced immediately when it is lost,
// instead of on i2pd's schedule.
func TestOnlyTunnel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 40, unlimitedHops)
		p := startPool(t, net, PoolConfig{Inbound: 1})
		for range 10 {
			in, _ := p.Tunnels()
			hops := in[0].Hops()
			net.order[0].tunnels.Lost(hops[len(hops)-1])
			waitFor(t, "replacement tunnel", 5*time.Second, func() bool { return len(p.Leases()) == 1 })
			time.Sleep(time.Minute)
		}
	})
}

// TestBlipAtRenewal checks that a five-second outage does not leave the site without leases, even
// if its tunnels are being renewed at the time. In rare cases, new tunnels take a few seconds.
func TestBlipAtRenewal(t *testing.T) {
	switches.SkipUnlessLong(t)
	longOutages := 0
	for rhythm := range uint64(15) {
		synctest.Test(t, func(t *testing.T) {
			net := newNetwork(t, 60, unlimitedHops)
			self := net.order[0]
			var offline atomic.Bool
			net.setIntercept(func(from, to *node, _ i2np.Message) (int, time.Duration) {
				if offline.Load() && (from == self || to == self) {
					return 0, 0
				}
				return 1, 0
			})
			p := startPool(t, net, PoolConfig{Rhythm: 150 + rhythm})
			p.mu.Lock()
			renew := p.listed.paths[0].renewAt
			p.mu.Unlock()
			time.Sleep(time.Until(renew) - time.Second)
			offline.Store(true)
			time.Sleep(5 * time.Second)
			offline.Store(false)
			secondsWithoutLease := 0
			for range 120 {
				time.Sleep(time.Second)
				if len(p.Leases()) == 0 {
					secondsWithoutLease++
				}
			}
			if secondsWithoutLease > 5 {
				longOutages++
			}
		})
	}
	if longOutages > 1 {
		t.Errorf("in %d of 15 cases the site had no lease for more than 5 s, want at most 1", longOutages)
	}
}

// TestListedSlowStart checks that the LeaseSet does not list too many tunnels when builds take
// several seconds.
func TestListedSlowStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 60, unlimitedHops)
		net.latency = 700 * time.Millisecond // per hop
		n := net.order[0]
		n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
		time.Sleep(time.Minute)
		p := n.tunnels.NewPool(PoolConfig{})
		peak := 0
		for range 120 {
			time.Sleep(time.Second)
			peak = max(peak, len(p.Leases()))
		}
		if peak > defaultQuantity {
			t.Errorf("%d tunnels are listed, want at most %d", peak, defaultQuantity)
		}
	})
}

// TestNeighboursExhausted checks that pools wait when all neighbours' quotas are used up, and then
// build as many tunnels as the quotas allow.
func TestNeighboursExhausted(t *testing.T) {
	switches.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 10, nil)
		n := net.order[0]
		n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
		for range 4 {
			n.tunnels.NewPool(PoolConfig{})
		}
		time.Sleep(time.Hour)
		if built := n.buildResults()["ok"]; built < 70 {
			t.Errorf("%d tunnels were built in an hour, want about 140", built)
		}
	})
}

// TestSetRhythm checks that, after SetRhythm, new leases expire in step with the new schedule.
func TestSetRhythm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startPool(t, newNetwork(t, 10, unlimited), PoolConfig{Inbound: 2, Outbound: 2, Rhythm: 1})
		p.SetRhythm(7*15 + 7) // both phases are 7 s
		time.Sleep(2*tunnelLifetime + time.Minute)
		waitForFullPool(t, p, time.Minute)
		for _, lease := range p.Leases() {
			if phase := lease.End.Unix() % 15; phase != 7 {
				t.Errorf("a lease expires at phase %d, want 7", phase)
			}
		}
	})
}

// A dialingRouter is a Router that needs a new connection for every build.
type dialingRouter struct{ Router }

func (r dialingRouter) Connect(ctx context.Context, to i2p.Hash) error {
	time.Sleep(600 * time.Millisecond)
	return r.Router.Connect(ctx, to)
}

// TestRequestLeavesAtTick checks that the time to connect to a neighbour does not show in the age
// of a new lease.
func TestRequestLeavesAtTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rhythm = 1
		net := newNetwork(t, 20, func(i int, cfg *Config) {
			unlimited(i, cfg)
			cfg.Router = dialingRouter{cfg.Router}
		})
		n := net.order[0]
		n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
		p := n.tunnels.NewPool(PoolConfig{Inbound: 2, Rhythm: rhythm})
		time.Sleep(2 * time.Minute)
		time.Sleep(time.Until(mimic.NewRhythm(rhythm).Replacement(time.Now())) + time.Second)
		for leases := 3; leases < 10; leases++ {
			p.mu.Lock()
			p.listed.quantity = leases
			p.wake()
			p.mu.Unlock()
			waitFor(t, "new lease", time.Minute, func() bool { return len(p.Leases()) == leases })
			if age := tunnelLifetime - time.Until(p.Leases()[0].End); age < 0 || age > 500*time.Millisecond {
				t.Errorf("a new lease is %v old, want only the time that its request took", age)
			}
		}
	})
}

// TestSpareInStep checks that a tunnel that is requested as a spare also expires in step, since it
// may end up in the LeaseSet.
func TestSpareInStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 20, unlimited).order[0]
		n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
		p := n.tunnels.NewPool(PoolConfig{Supplying: true, Rhythm: 7*15 + 7})
		for range 4 {
			time.Sleep(tunnelLifetime / 2)
			in, _ := p.Tunnels()
			if len(in) == 0 {
				t.Fatal("the pool has no spare")
			}
			for _, tunnel := range in {
				if phase := tunnel.Lease().End.Unix() % 15; phase != 7 {
					t.Errorf("an inbound tunnel expires at phase %d, want 7", phase)
				}
			}
		}
	})
}
