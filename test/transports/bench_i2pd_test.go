//go:build linux

package transports

import (
	"context"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/ssu2"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/wan/netem"
)

const (
	benchRoundCount = 5
	roundDuration   = 4 * time.Second
	// A message of benchMessageSize bytes fills one tunnel message. benchWindow messages exceed the
	// congestion window of both implementations, but do not overflow any queue.
	benchMessageSize = 940
	benchWindow      = 500

	refuseNTCP2 = `nft 'add table ip bench; add chain ip bench out { type filter hook output priority 0; }; add rule ip bench out tcp dport 20000-20999 reject with tcp reset'`
)

// A machine is a host that runs the router for one tunnel hop.
type machine struct {
	ip          netip.Addr
	inNamespace func(func() error) error // calls a function in the machine's network namespace
}

// BenchmarkSSU2 loads a tunnel through two "onelease router" processes and one through two routers
// of the newest i2pd, in alternating rounds. All links use SSU2, and delay and loss apply to the
// link between the two hops. It reports medians. The CPU time covers both hops, including tunnel
// cryptography.
func BenchmarkSSU2(b *testing.B) {
	i2pd.Require(b)
	program := programs.Build(b, "cmd/onelease")
	b.Cleanup(func() { i2pd.Namespace(0).Shell(b, "nft delete table ip bench") })
	i2pd.Namespace(0).Shell(b, refuseNTCP2)
	b.Run("loopback", func(b *testing.B) {
		compareSpeed(b, program, i2pd.NewAddr(b), func() [2]machine {
			runLocally := func(f func() error) error { return f() }
			return [2]machine{{i2pd.NewAddr(b), runLocally}, {i2pd.NewAddr(b), runLocally}}
		})
	})
	b.Run("100ms-1%", func(b *testing.B) {
		network, fast := testkit.Must(netem.New()), netem.Link{Rate: 1e9}
		b.Cleanup(network.Close)
		compareSpeed(b, program, testkit.Must(network.AddSelf(fast)).Addr, func() [2]machine {
			x, y := testkit.Must(network.Add(fast)), testkit.Must(network.Add(fast))
			network.Connect(x, y, netem.Link{Delay: 50 * time.Millisecond, Loss: 0.01, Rate: fast.Rate})
			for _, host := range []*netem.Namespace{x, y} {
				testkit.Check(b, host.Do(i2pd.Namespace(0).Command("sh", "-c", refuseNTCP2).Run))
			}
			return [2]machine{{x.Addr, x.Do}, {y.Addr, y.Do}}
		})
	})
}

// A benchTunnel is a tunnel through two routers of one implementation, with its measurements.
type benchTunnel struct {
	name                  string
	infos                 []*i2p.RouterInfo
	pids                  []int
	pool                  *router.Pool
	throughputs, cpuCosts []float64
}

func (c *benchTunnel) cpuTime() time.Duration {
	return i2pd.ProcessorTime(c.pids[0]) + i2pd.ProcessorTime(c.pids[1])
}

func compareSpeed(b *testing.B, program string, localAddr netip.Addr, newPair func() [2]machine) {
	arrived := make(chan struct{}, 10*benchWindow)
	sink := startBarePeer(b, netip.AddrPortFrom(localAddr, 20900), ssu2.Config{Receive: func(_ i2p.Hash, m i2np.Message) {
		if m.Type == i2np.TypeData {
			arrived <- struct{}{}
		}
	}})
	sourceConfig, _ := routerConfig(b, netip.AddrPortFrom(localAddr, 20901))
	known := []*i2p.RouterInfo{sink.info}
	onelease, stock := &benchTunnel{name: "ours"}, &benchTunnel{name: "i2pd"}
	var starts []func(known []*i2p.RouterInfo) error
	for _, m := range newPair() {
		c, info := routerConfig(b, netip.AddrPortFrom(m.ip, 20000))
		onelease.infos = append(onelease.infos, info)
		starts = append(starts, func(known []*i2p.RouterInfo) error {
			return m.inNamespace(func() error {
				onelease.pids = append(onelease.pids, runIn(b, i2pd.Namespace(0), program, "router", "--dir", c.Dir, "--network", seed(b, b.TempDir(), known),
					"--address", c.Addresses[0].String(), "--bandwidth", "1000000", "--share", "100").Pid())
				return nil
			})
		})
	}
	for _, m := range newPair() {
		r := i2pd.NewRouter(b, i2pd.RouterConfig{Version: i2pd.Newest, Dir: b.TempDir(), Addr: m.ip, Args: []string{"--ntcp2.enabled=false", "--loglevel=error"}})
		testkit.Check(b, m.inNamespace(func() error {
			stock.infos = append(stock.infos, testkit.Must(i2p.ParseRouterInfo(testkit.Must(r.MakeIdentity(b.Context())))))
			return nil
		}))
		starts = append(starts, func(known []*i2p.RouterInfo) error {
			seed(b, r.Dir(), known)
			defer func() { stock.pids = append(stock.pids, r.Pid()) }()
			return m.inNamespace(r.Start)
		})
	}
	// Routers avoid a peer for minutes after a failed dial, so each is given only the routers that
	// are already running.
	for i, info := range slices.Concat(onelease.infos, stock.infos) {
		testkit.Check(b, starts[i](known))
		eventually(b, startTimeout, "a hop accepts connections", func() error { return sink.Connect(b.Context(), info) })
		known = append(known, info)
	}
	source := startRouter(b, sourceConfig, known)
	tunnels := []*benchTunnel{onelease, stock}
	for _, c := range tunnels {
		c.pool = source.NewPool(tunnel.PoolConfig{Inbound: 1, Outbound: 1, OutboundHops: hops(c.infos[1], c.infos[0]), InboundHops: hops(c.infos[0])})
	}

	for range benchRoundCount {
		for _, c := range tunnels {
			ctx, cancel := context.WithTimeout(b.Context(), startTimeout)
			testkit.Check(b, c.pool.Ready(ctx))
			cancel()
			startCPU, start := c.cpuTime(), time.Now()
			megabytes := float64(generateLoad(c.pool.Outbound(0), sink.info.Hash(), arrived)) * benchMessageSize / 1e6
			c.throughputs = append(c.throughputs, megabytes/time.Since(start).Seconds())
			c.cpuCosts = append(c.cpuCosts, (c.cpuTime()-startCPU).Seconds()*1000/megabytes)
			for time.Sleep(time.Second); len(arrived) > 0; {
				<-arrived
			}
		}
	}
	for _, c := range tunnels {
		b.Logf("%s: %.1f MB/s, %.1f ms of CPU per MB", c.name, c.throughputs, c.cpuCosts)
		b.ReportMetric(slices.Sorted(slices.Values(c.throughputs))[benchRoundCount/2], c.name+"-MB/s")
		b.ReportMetric(slices.Sorted(slices.Values(c.cpuCosts))[benchRoundCount/2], c.name+"-cpu-ms/MB")
	}
	b.Logf("load average: %s", testkit.Must(os.ReadFile("/proc/loadavg")))
}

// generateLoad keeps benchWindow messages in flight in a tunnel for one round, and returns the
// number of messages that arrived.
func generateLoad(out *tunnel.Outbound, to i2p.Hash, arrived <-chan struct{}) (count int) {
	body, end := make([]byte, benchMessageSize), time.After(roundDuration)
	for sent := 0; ; count++ {
		for sent-count < benchWindow && out.SendToRouter(to, i2np.New(i2np.TypeData, body)) == nil {
			sent++
		}
		select {
		case <-arrived:
		case <-end:
			return count
		}
	}
}
