package tunnel_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/testkit"
)

func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) }

// joinI2PD starts an Onelease router in a network of i2pd routers. Each of others may start more
// routers, and returns the path of their RouterInfos.
func joinI2PD(t *testing.T, version string, others ...func(*i2pd.Network) string) (*i2pd.Network, *router.Router) {
	const replacedIndex = 8 // index of the router whose address is taken over
	network := i2pd.Start(t, i2pd.Config{Version: version, Routers: replacedIndex + 1, Floodfills: 6, Killable: []int{replacedIndex}})
	replaced := network.Router(replacedIndex)
	replaced.Kill()
	cfg := router.Config{
		Dir: t.TempDir(), Addresses: []netip.AddrPort{netip.AddrPortFrom(replaced.Addr().Addr(), 20000)},
		Network: &router.Network{ID: 99}, Bandwidth: 1 << 30,
	}
	for _, r := range network.Routers()[:replacedIndex] {
		cfg.Network.Routers = append(cfg.Network.Routers, filepath.Join(r.Dir(), "router.info"))
	}
	for _, other := range others {
		cfg.Network.Routers = append(cfg.Network.Routers, other(network))
	}
	r, err := router.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	return network, r
}

// TestI2PD checks that stock routers carry the router's messages through tunnels of one to three
// hops, and that it carries theirs.
func TestI2PD(t *testing.T) {
	network, r := joinI2PD(t, "")
	for length := 1; length <= 3; length++ {
		checkRoundTrips(t, network, r, tunnel.PoolConfig{InboundLength: length, OutboundLength: length})
	}
	start := time.Now()
	for r.TunnelStats().Transit == 0 {
		if time.Since(start) > 2*time.Minute {
			t.Fatal("no stock router built a tunnel through the Onelease router")
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Logf("%d transit tunnels after another %v", r.TunnelStats().Transit, time.Since(start))
}

// TestSoakJavaI2P is like TestI2PD for Java I2P routers, which refuse tunnels in their first
// minutes.
func TestSoakJavaI2P(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") != "1" {
		t.Skip("takes minutes: set ONELEASE_SOAK=1 to run it")
	}
	var hops []tunnel.Hop
	network, r := joinI2PD(t, i2pd.Newest, func(network *i2pd.Network) string {
		dir := t.TempDir()
		for i, java := range javai2p.Start(t, network, javai2p.Config{Routers: 3}) {
			raw, err := java.RouterInfo()
			if err != nil {
				t.Fatal(err)
			}
			ri, err := i2p.ParseRouterInfo(raw)
			if err != nil {
				t.Fatal(err)
			}
			key, _ := ri.Identity.EncryptionKey()
			hops = append(hops, tunnel.Hop{Router: ri.Hash(), Key: key})
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprint("routerInfo-", i, ".dat")), raw, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	})
	checkRoundTrips(t, network, r, tunnel.PoolConfig{InboundHops: hops[:1], OutboundHops: hops[1:2]})
	checkRoundTrips(t, network, r, tunnel.PoolConfig{InboundHops: hops[:2], OutboundHops: hops[1:]})
}

const roundTrips = 300

// checkRoundTrips checks that nearly all messages come back. It repeats a failed round once if the stock routers have
// logged losses between themselves meanwhile.
func checkRoundTrips(t *testing.T, network *i2pd.Network, r *router.Router, cfg tunnel.PoolConfig) {
	const maxLost = roundTrips / 50
	before := len(testkit.Must(network.StrayPackets()))
	lost := countLost(t, r, cfg)
	if stray := len(testkit.Must(network.StrayPackets())) - before; lost > maxLost && stray > 0 {
		t.Logf("the stock routers have dropped %d of each other's packets", stray)
		lost = countLost(t, r, cfg)
	}
	if lost > maxLost {
		t.Errorf("%d of %d messages were lost, want at most 2%%; this router's counts: %+v", lost, roundTrips, r.TunnelStats())
	}
}

// countLost sends messages out through a pool's outbound tunnels, and counts those that do not come back through its
// inbound ones.
func countLost(t *testing.T, r *router.Router, cfg tunnel.PoolConfig) int {
	var mu sync.Mutex
	missing := map[uint32]bool{}
	returned := make(chan struct{}, 1)
	cfg.Inbound, cfg.Outbound = 3, 3
	cfg.Receive = func(_ *tunnel.Inbound, m i2np.Message) {
		if !bytes.Equal(m.Body, bytes.Repeat([]byte{byte(m.ID)}, len(m.Body))) {
			t.Errorf("message %d was modified", m.ID)
		}
		mu.Lock()
		defer mu.Unlock()
		delete(missing, m.ID)
		select {
		case returned <- struct{}{}:
		default:
		}
	}
	pool := r.NewPool(cfg)
	defer pool.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	if err := pool.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	start, size := time.Now(), 0
	for i := range roundTrips {
		leases := pool.Leases()
		lease := leases[rand.IntN(len(leases))]
		m := i2np.New(i2np.TypeGarlic, nil)
		m.Body = bytes.Repeat([]byte{byte(m.ID)}, 100+rand.IntN(60_000))
		size += len(m.Body)
		mu.Lock()
		missing[m.ID] = true
		mu.Unlock()
		if err := pool.Outbound(uint64(i), lease.Gateway).SendToTunnel(lease.Gateway, lease.Tunnel, m); err != nil {
			t.Fatal(err)
		}
		// i2pd 2.59 sometimes holds back the end of a message until another one arrives.
		select {
		case <-returned:
		case <-time.After(200 * time.Millisecond):
		}
	}

	// On a busy machine, the last messages are still on their way.
	countMissing := func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(missing)
	}
	for end := time.Now().Add(10 * time.Second); countMissing() > 1 && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}

	lost := countMissing()
	_, out := pool.Tunnels()
	length := len(out[0].Hops())
	t.Logf("%d hops: %d of %d messages missing, %d MB in %v", length, lost, roundTrips, size/1_000_000, time.Since(start))
	return lost
}

// TestSoakI2PD checks that nearly all messages come back and that the pool is never empty, while a
// stock router is periodically killed and restarted. It runs for two renewals of all tunnels.
func TestSoakI2PD(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") != "1" {
		t.Skip("takes 15 minutes: set ONELEASE_SOAK=1 to run it")
	}
	const (
		duration     = 15 * time.Minute
		killInterval = 4 * time.Minute
	)
	network, r := joinI2PD(t, "")
	var mu sync.Mutex
	sent := map[uint32]time.Time{}
	pool := r.NewPool(tunnel.PoolConfig{InboundLength: 2, OutboundLength: 2, Receive: func(_ *tunnel.Inbound, m i2np.Message) {
		mu.Lock()
		defer mu.Unlock()
		delete(sent, m.ID)
	}})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := pool.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	n, noTunnelCount := 0, 0
	start := time.Now()
	killedAt := start
	for time.Since(start) < duration {
		time.Sleep(50 * time.Millisecond)
		if time.Since(killedAt) > killInterval {
			victim := network.Router(6 + n%2)
			killedAt = time.Now()
			victim.Kill()
			t.Logf("%v: killed %v", time.Since(start).Round(time.Second), victim)
			time.AfterFunc(time.Minute, func() {
				if err := victim.Restart(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		leases := pool.Leases()
		if len(leases) == 0 {
			noTunnelCount++
			continue
		}
		lease := leases[rand.IntN(len(leases))]
		out := pool.Outbound(uint64(n), lease.Gateway)
		if out == nil {
			noTunnelCount++
			continue
		}
		m := i2np.New(i2np.TypeGarlic, make([]byte, 100+rand.IntN(3000)))
		mu.Lock()
		sent[m.ID] = time.Now()
		mu.Unlock()
		if err := out.SendToTunnel(lease.Gateway, lease.Tunnel, m); err != nil {
			t.Logf("%v: %v", time.Since(start).Round(time.Second), err)
		}
		n++
	}
	time.Sleep(5 * time.Second)
	mu.Lock()
	defer mu.Unlock()
	seconds := map[time.Duration]int{} // number of losses per second
	for _, at := range sent {
		seconds[at.Sub(start).Truncate(time.Second)]++
	}
	t.Logf("%d of %d messages were lost, %d times there was no tunnel; losses by second: %v", len(sent), n, noTunnelCount, seconds)
	if len(sent) > n/200 || noTunnelCount > 0 {
		t.Errorf("%d of %d messages lost, %d times no tunnel; want at most 0.5%% lost and a tunnel at all times", len(sent), n, noTunnelCount)
	}
}
