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
	"github.com/onelease/onelease/test/switches"
)

// A javaLimits applies the limits of Java I2P's RequestThrottler and ParticipatingThrottler for a
// router with few tunnels. Requests beyond them get no reply. Private networks of Java routers have
// these limits turned off.
type javaLimits struct {
	observed *node // the router whose requests are counted

	mu       sync.Mutex
	requests map[i2p.Hash][]time.Time // times of its requests to each peer
	tunnels  map[i2p.Hash][]time.Time // times of the tunnels in which it is each peer's neighbour
	exceeded map[string]int
}

// allow records an event and reports true, unless limit events have already occurred in the window.
func allow(times map[i2p.Hash][]time.Time, peer i2p.Hash, limit int, window time.Duration) bool {
	list := times[peer]
	for len(list) > 0 && time.Since(list[0]) >= window {
		list = list[1:]
	}
	times[peer] = list
	if len(list) >= limit {
		return false
	}
	times[peer] = append(list, time.Now())
	return true
}

// intercept applies the limits. It is an interceptor.
func (j *javaLimits) intercept(from, to *node, m i2np.Message) (copies int, delay time.Duration) {
	if m.Type != i2np.TypeShortBuild || to == j.observed || from == to {
		return 1, 0
	}
	r := records(bytes.Clone(m.Body))
	position := r.find(to.Hash())
	if position < 0 {
		return 1, 0
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if from == j.observed && !allow(j.requests, to.Hash(), 7, 110*time.Second) {
		j.exceeded["requests"]++
		return 0, 0
	}
	q, _, err := r.open(position, to.keys.Encryption)
	adjacent := (from == j.observed && !q.gateway) || (q.nextRouter == j.observed.Hash() && !q.endpoint)
	if err == nil && adjacent && !allow(j.tunnels, to.Hash(), 4, 220*time.Second) {
		if from == j.observed { // otherwise other routers requested too many tunnels through it
			j.exceeded["tunnels"]++
		}
		return 0, 0
	}
	return 1, 0
}

// TestJavaLimits checks that a router that hosts several Destinations and also carries transit
// tunnels stays within the per-neighbour limits of Java routers, and keeps all its tunnels. A
// transit build that it refuses still counts at the next hop, so one of its own builds occasionally
// exceeds the limit.
func TestJavaLimits(t *testing.T) {
	switches.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 120, unlimitedHops) // only the test's limits apply to them
		self := net.order[0]
		limits := &javaLimits{observed: self, requests: map[i2p.Hash][]time.Time{}, tunnels: map[i2p.Hash][]time.Time{}, exceeded: map[string]int{}}
		net.setIntercept(limits.intercept)
		self.table = tableOf(t, net.order[1:], false)
		for _, n := range net.order[:4] {
			n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 3, Outbound: 3, InboundLength: 2, OutboundLength: 2})
		}
		for _, n := range net.order[1:4] {
			n.tunnels.NewPool(PoolConfig{}) // some of their tunnels pass through the router under test
		}
		var pools []*Pool
		for range 8 {
			pools = append(pools, self.tunnels.NewPool(PoolConfig{}))
		}
		start := time.Now()
		for _, p := range pools {
			waitForFullPool(t, p, 2*time.Minute)
		}
		t.Logf("all tunnels after %v", time.Since(start))
		minTunnelCount := 100
		for range 25 * 60 {
			time.Sleep(time.Second)
			for _, p := range pools {
				in, out := p.Tunnels()
				minTunnelCount = min(minTunnelCount, len(in), len(out))
			}
		}
		limits.mu.Lock()
		defer limits.mu.Unlock()
		builds := self.buildResults()
		t.Logf("at least %d tunnels; builds %v; %d transit tunnels", minTunnelCount, builds, self.tunnels.Stats().Transit)
		if minTunnelCount < defaultQuantity/2 || limits.exceeded["requests"] > 0 || limits.exceeded["tunnels"] > builds["ok"]/100 {
			t.Errorf("smallest pool had %d tunnels, neighbours' limits exceeded: %v; want at least %d tunnels, no excess requests and at most 1%% excess tunnels", minTunnelCount, limits.exceeded, defaultQuantity/2)
		}
	})
}

// TestQuotaAfterOutage checks that failed connections during an outage do not count towards the
// neighbours' quotas.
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
		waitFor(t, "new tunnel after the outage", 20*time.Second, func() bool {
			in, out := pool.Tunnels()
			return len(in)+len(out) > 0
		})
	})
}

// tableOf returns a table of nodes, each in a network of its own.
func tableOf(t *testing.T, nodes []*node, strict bool) *peers.Table {
	var infos []*i2p.RouterInfo
	for i, n := range nodes {
		ri, err := i2p.SignRouterInfo(i2p.RouterInfo{
			Published: time.Now(), Options: i2p.Mapping{"caps": "XR", "router.version": "0.9.68"},
			Addresses: []i2p.RouterAddress{{Style: "NTCP2", Options: i2p.Mapping{"host": fmt.Sprintf("30.%d.0.1", i), "port": "1"}}},
		}, n.keys)
		if err != nil {
			t.Fatal(err)
		}
		infos = append(infos, ri)
	}
	return peers.New(peers.Config{
		Routers: func() []*i2p.RouterInfo { return infos }, Reachable: func(*i2p.RouterInfo) bool { return true },
		Strict: strict,
	})
}

// TestRenewalAmongFewPeers checks that outbound tunnels are renewed in time although they occupy all peers.
func TestRenewalAmongFewPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 7, unlimited)
		self := net.order[0]
		self.table = tableOf(t, net.order[1:], true)
		p := self.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 1, InboundLength: 2, Outbound: 2})
		time.Sleep(3 * time.Minute)

		for start := time.Now(); time.Since(start) < 30*time.Minute; time.Sleep(time.Second) {
			if _, out := p.Tunnels(); len(out) < 2 {
				t.Fatalf("%d outbound tunnels after %v, want at least 2", len(out), time.Since(start))
			}
		}
	})
}
