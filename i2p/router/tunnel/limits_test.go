package tunnel

import (
	"bytes"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/peers"
)

// javaLimits are those of Java I2P's RequestThrottler and ParticipatingThrottler for a
// router with few tunnels. Requests beyond them get no answer. Private networks of Java
// routers have them turned off.
type javaLimits struct {
	about *node // the router that the others watch

	mu       sync.Mutex
	requests map[i2p.Hash][]time.Time // that it sent to each of them
	tunnels  map[i2p.Hash][]time.Time // in which it is next to each of them
	beyond   map[string]int
}

// within counts one more, unless there were limit in the window before.
func within(times map[i2p.Hash][]time.Time, at i2p.Hash, limit int, window time.Duration) bool {
	list := times[at]
	for len(list) > 0 && time.Since(list[0]) >= window {
		list = list[1:]
	}
	times[at] = list
	if len(list) >= limit {
		return false
	}
	times[at] = append(list, time.Now())
	return true
}

// take is a network's meddle.
func (j *javaLimits) take(from, to *node, m i2np.Message) (copies int, delay time.Duration) {
	if m.Type != i2np.TypeShortBuild || to == j.about || from == to {
		return 1, 0
	}
	r := records(bytes.Clone(m.Body))
	place := r.find(to.Hash())
	if place < 0 {
		return 1, 0
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if from == j.about && !within(j.requests, to.Hash(), 7, 110*time.Second) {
		j.beyond["requests"]++
		return 0, 0
	}
	q, _, err := r.open(place, to.keys.Encryption)
	beside := from == j.about && !q.gateway || q.nextRouter == j.about.Hash() && !q.endpoint
	if err == nil && beside && !within(j.tunnels, to.Hash(), 4, 220*time.Second) {
		if from == j.about { // else others asked for too many by way of it
			j.beyond["tunnels"]++
		}
		return 0, 0
	}
	return 1, 0
}

// A router with several Destinations on it, which carries tunnels for others besides,
// asks no more of a neighbour than Java routers answer, and keeps all its tunnels. A build that
// it refuses to others counts at the next hop nevertheless, so that rarely one of its own is
// one too many.
func TestJavaLimits(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 120, func(i int, cfg *Config) {
			if i > 0 {
				cfg.PerNeighbour = 1000 // the limits are the test's, not ours
			}
		})
		self := net.order[0]
		limits := &javaLimits{about: self, requests: map[i2p.Hash][]time.Time{}, tunnels: map[i2p.Hash][]time.Time{}, beyond: map[string]int{}}
		net.meddle = limits.take
		var infos []*i2p.RouterInfo
		for i, n := range net.order[1:] {
			ri, err := i2p.SignRouterInfo(i2p.RouterInfo{
				Published: time.Now(), Options: i2p.Mapping{"caps": "XR", "router.version": "0.9.68"},
				Addresses: []i2p.RouterAddress{{Style: "NTCP2", Options: i2p.Mapping{"host": fmt.Sprintf("30.%d.0.1", i), "port": "1"}}},
			}, n.keys)
			if err != nil {
				t.Fatal(err)
			}
			infos = append(infos, ri)
		}
		self.table = peers.New(peers.Config{
			Routers: func() []*i2p.RouterInfo { return infos }, Reachable: func(*i2p.RouterInfo) bool { return true },
		})
		for _, n := range net.order[:4] {
			n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 3, Outbound: 3, InboundLength: 2, OutboundLength: 2})
		}
		for _, n := range net.order[1:4] {
			n.tunnels.NewPool(PoolConfig{}) // some of their tunnels are by way of ours
		}
		var pools []*Pool
		for range 8 {
			pools = append(pools, self.tunnels.NewPool(PoolConfig{}))
		}
		begun := time.Now()
		for _, p := range pools {
			waitFull(t, p, 2*time.Minute)
		}
		t.Logf("all tunnels after %v", time.Since(begun))
		least := 100
		for range 25 * 60 {
			time.Sleep(time.Second)
			for _, p := range pools {
				in, out := p.Tunnels()
				least = min(least, len(in), len(out))
			}
		}
		limits.mu.Lock()
		defer limits.mu.Unlock()
		builds := self.built()
		t.Logf("least %d tunnels; builds %v; %d carried for others", least, builds, self.tunnels.Stats().Transit)
		if least < defaultQuantity/2 || limits.beyond["requests"] > 0 || limits.beyond["tunnels"] > builds["ok"]/100 {
			t.Errorf("a pool had only %d tunnels; beyond a neighbour's limits: %v", least, limits.beyond)
		}
	})
}

// Failed connections during an outage do not count towards the neighbours' quotas.
func TestQuotaAfterOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 6, nil)
		for _, n := range net.order {
			n.down.Store(true)
		}
		pool := net.order[0].tunnels.NewPool(PoolConfig{Exploratory: true, InboundLength: 2, OutboundLength: 2})
		time.Sleep(time.Minute)
		for _, n := range net.order {
			n.down.Store(false)
		}
		waitFor(t, "tunnel", 20*time.Second, func() bool {
			in, out := pool.Tunnels()
			return len(in)+len(out) > 0
		})
	})
}
