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
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/wan/netem"
)

const (
	benchRounds = 5
	roundTime   = 4 * time.Second
	// A message of benchMessage bytes fills one tunnel message. benchWindow messages exceed the
	// congestion window of both implementations, but do not overflow any queue.
	benchMessage = 940
	benchWindow  = 500

	refuseNTCP2 = `nft 'add table ip bench; add chain ip bench out { type filter hook output priority 0; }; add rule ip bench out tcp dport 20000-20999 reject with tcp reset'`
)

// A machine runs one hop.
type machine struct {
	ip netip.Addr
	do func(func() error) error // calls a function in the machine's network namespace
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
			here := func(f func() error) error { return f() }
			return [2]machine{{i2pd.NewAddr(b), here}, {i2pd.NewAddr(b), here}}
		})
	})
	b.Run("100ms-1%", func(b *testing.B) {
		network, fast := testkit.Must(netem.New()), netem.Link{Rate: 1e9}
		b.Cleanup(network.Close)
		compareSpeed(b, program, testkit.Must(network.AddSelf(fast)).Addr, func() [2]machine {
			x, y := testkit.Must(network.Add(fast)), testkit.Must(network.Add(fast))
			network.Connect(x, y, netem.Link{Delay: 50 * time.Millisecond, Loss: 0.01, Rate: fast.Rate})
			for _, host := range []*netem.Host{x, y} {
				testkit.Check(b, host.Do(i2pd.Namespace(0).Command("sh", "-c", refuseNTCP2).Run))
			}
			return [2]machine{{x.Addr, x.Do}, {y.Addr, y.Do}}
		})
	})
}

// A contender is a tunnel through two routers of one kind.
type contender struct {
	name         string
	infos        []*i2p.RouterInfo
	pids         []int
	pool         *router.Pool
	rates, costs []float64
}

func (c *contender) cpu() time.Duration {
	return i2pd.ProcessorTime(c.pids[0]) + i2pd.ProcessorTime(c.pids[1])
}

func compareSpeed(b *testing.B, program string, here netip.Addr, newPair func() [2]machine) {
	arrived := make(chan struct{}, 10*benchWindow)
	sink := startBarePeer(b, netip.AddrPortFrom(here, 20900), ssu2.Config{Receive: func(_ i2p.Hash, m i2np.Message) {
		if m.Type == i2np.TypeData {
			arrived <- struct{}{}
		}
	}})
	sourceConfig, _ := routerConfig(b, netip.AddrPortFrom(here, 20901))
	known := []*i2p.RouterInfo{sink.info}
	ours, stock := &contender{name: "ours"}, &contender{name: "i2pd"}
	var starts []func(known []*i2p.RouterInfo) error
	for _, m := range newPair() {
		c, info := routerConfig(b, netip.AddrPortFrom(m.ip, 20000))
		ours.infos = append(ours.infos, info)
		starts = append(starts, func(known []*i2p.RouterInfo) error {
			return m.do(func() error {
				ours.pids = append(ours.pids, runIn(b, i2pd.Namespace(0), program, "router", "--dir", c.Dir, "--network", seed(b, b.TempDir(), known),
					"--address", c.Addresses[0].String(), "--bandwidth", "1000000", "--share", "100").Pid())
				return nil
			})
		})
	}
	for _, m := range newPair() {
		r := i2pd.NewRouter(b, i2pd.RouterConfig{Version: i2pd.Newest, Dir: b.TempDir(), Addr: m.ip, Args: []string{"--ntcp2.enabled=false", "--loglevel=error"}})
		testkit.Check(b, m.do(func() error {
			stock.infos = append(stock.infos, testkit.Must(i2p.ParseRouterInfo(testkit.Must(r.MakeIdentity(b.Context())))))
			return nil
		}))
		starts = append(starts, func(known []*i2p.RouterInfo) error {
			seed(b, r.Dir(), known)
			defer func() { stock.pids = append(stock.pids, r.Pid()) }()
			return m.do(r.Start)
		})
	}
	// Routers avoid a peer for minutes after a failed dial, so each is given only the routers that
	// are already running.
	for i, info := range slices.Concat(ours.infos, stock.infos) {
		testkit.Check(b, starts[i](known))
		eventually(b, startTimeout, "a hop accepts connections", func() error { return sink.Connect(b.Context(), info) })
		known = append(known, info)
	}
	source := startRouter(b, sourceConfig, known)
	both := []*contender{ours, stock}
	for _, c := range both {
		c.pool = source.NewPool(router.PoolConfig{Inbound: 1, Outbound: 1, OutboundHops: hops(c.infos[1], c.infos[0]), InboundHops: hops(c.infos[0])})
	}

	for range benchRounds {
		for _, c := range both {
			ctx, cancel := context.WithTimeout(b.Context(), startTimeout)
			testkit.Check(b, c.pool.Ready(ctx))
			cancel()
			before, start := c.cpu(), time.Now()
			megabytes := float64(load(c.pool.Outbound(0), sink.info.Hash(), arrived)) * benchMessage / 1e6
			c.rates = append(c.rates, megabytes/time.Since(start).Seconds())
			c.costs = append(c.costs, (c.cpu()-before).Seconds()*1000/megabytes)
			for time.Sleep(time.Second); len(arrived) > 0; {
				<-arrived
			}
		}
	}
	for _, c := range both {
		b.Logf("%s: %.1f MB/s, %.1f ms of CPU per MB", c.name, c.rates, c.costs)
		b.ReportMetric(slices.Sorted(slices.Values(c.rates))[benchRounds/2], c.name+"-MB/s")
		b.ReportMetric(slices.Sorted(slices.Values(c.costs))[benchRounds/2], c.name+"-cpu-ms/MB")
	}
	b.Logf("load average: %s", testkit.Must(os.ReadFile("/proc/loadavg")))
}

// load keeps benchWindow messages in flight in a tunnel for one round, and returns how many
// arrived.
func load(out *tunnel.Outbound, to i2p.Hash, arrived <-chan struct{}) (count int) {
	body, end := make([]byte, benchMessage), time.After(roundTime)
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
