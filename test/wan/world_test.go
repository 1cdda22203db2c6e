//go:build linux

package wan

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/wan/netem"
)

const (
	ms = time.Millisecond
	kB = 1000

	defaultHopRate = 1000 * kB

	// benchmarkHops is enough for the public network's rules, by which a router needs 25 peers.
	benchmarkHops = 28
	// edgeNetwork is the network file of routers behind an edge. It lists no peers, so they have to find them.
	edgeNetwork = "edge-network.toml"

	// startTimeout limits the start of a router or a site.
	startTimeout = 4 * time.Minute
)

// A networkProfile is a kind of network. Each numbered one includes those with lower numbers.
type networkProfile int

const (
	public       networkProfile = iota // the hops are close and lose messages; visitors have the distances and speeds of netprofile.Public
	withDelay                          // 20 to 150 ms between two hops, one way
	withSlowHops                       // every fourth hop is slow, some of them lossy
	withChurn                          // half of the netDB is dead; hops refuse tunnels, lack a transport, are firewalled, and fail
)

// profileNames has the value of -profiles for each profile.
var profileNames = []string{"public", "1", "2", "3"}

func (p networkProfile) String() string { return profileNames[p] }

// firewall admits only replies. i2pd detects it by peer tests, and publishes introducers.
const firewall = `add table ip firewall
add chain ip firewall in { type filter hook input priority 0; }
add rule ip firewall in iifname wan ct state new drop`

// edgeLink connects the routers of sites and visitors.
var edgeLink = netem.Link{Delay: 20 * ms, Rate: 10_000 * kB}

// slowHops lists the slow hops. Those of class L advertise their low bandwidth; those of class P
// advertise more than they have.
var slowHops = []struct {
	class string
	rate  int
	loss  float64
}{{"L", 32 * kB, 0}, {"L", 48 * kB, 0.01}, {"P", 64 * kB, 0}, {"P", 128 * kB, 0.01}, {"P", 256 * kB, 0.02}, {"P", 256 * kB, 0}}

type worldConfig struct {
	dir         string // for logs and keys
	program     string // onelease
	profile     networkProfile
	hops        int
	hopRate     int    // bytes per second; 0 is defaultHopRate
	seed        uint64 // for the hops' delays and the order of churn
	publicRules bool   // Onelease routers follow the rules of the public network
}

// A testNetwork is a running network of i2pd hops, which sites and visitors join.
type testNetwork struct {
	worldConfig
	tb         testing.TB
	net        *netem.Network
	events     *log.Logger // a line for each request and fault
	relays     []*node     // the live hops
	floodfills []*i2pd.Router
	java       *javai2p.Router // nil until a visitor needs it
	i2pdEnv    []string        // further environment variables of every i2pd
	infos      [][]byte        // RouterInfos of all hops, dead ones included
}

// A node is a process on a host.
type node struct {
	*i2pd.Process
	host   *netem.Namespace
	launch func() error
	edge   *node        // the i2pd in front of an Onelease router, or nil
	router *i2pd.Router // nil unless the process is an i2pd
}

func (n *node) start() error { return n.host.Do(n.launch) }

func newWorld(tb testing.TB, cfg worldConfig) *testNetwork {
	w := &testNetwork{worldConfig: cfg, tb: tb}
	events, err := os.Create(w.path("events"))
	w.check(err)
	tb.Cleanup(func() { events.Close() })
	w.events = log.New(events, "", log.Ltime|log.Lmicroseconds|log.LUTC)
	w.net, err = netem.New()
	w.check(err)
	tb.Cleanup(w.net.Close)
	if w.profile == public {
		w.buildPreload()
	}
	w.startHops()
	for i, info := range w.infos {
		w.write(fmt.Sprintf("netDb/routerInfo-%d.dat", i), info)
	}
	network := fmt.Sprintf("id = 99\npublic-rules = %t\n", w.publicRules)
	w.write("network.toml", fmt.Appendf(nil, "%srouters = [%q]\n", network, w.path("netDb")))
	w.write(edgeNetwork, []byte(network))
	return w
}

// startHops creates all hops, introduces them to each other, and starts the live ones.
func (w *testNetwork) startHops() {
	total := w.hops
	if w.profile >= withChurn {
		total *= 2
	}
	ranks := rand.New(rand.NewPCG(w.seed, 0)).Perm(w.hops)
	nodes, routers := make([]*node, total), make([]*i2pd.Router, total)
	for i := range total {
		link, cfg := w.describeHop(i%w.hops, ranks[i%w.hops])
		nodes[i], routers[i] = w.newI2pd(fmt.Sprint("hop", i), w.newHost(link), cfg)
		nodes[i].host.SetBlackHole(i >= w.hops)
		if w.profile >= withChurn && i < w.hops && i%8 == 7 {
			w.check(nodes[i].host.Do(exec.Command("nft", firewall).Run))
		}
		if cfg.Floodfill && i < w.hops {
			w.floodfills = append(w.floodfills, routers[i])
		}
	}
	ctx, cancel := context.WithTimeout(w.tb.Context(), startTimeout)
	defer cancel()
	w.infos = make([][]byte, total)
	var group errgroup.Group
	for i, n := range nodes {
		group.Go(func() error {
			return n.host.Do(func() (err error) {
				w.infos[i], err = routers[i].MakeIdentity(ctx)
				return err
			})
		})
	}
	w.check(group.Wait())
	w.relays = nodes[:w.hops]
	if w.profile == public {
		w.makeLossy(w.relays)
	}
	for i, n := range w.relays {
		w.check(routers[i].Learn(slices.Concat(w.infos[:i], w.infos[i+1:])))
		w.check(n.start())
	}
	// Java I2P forgets peers that it cannot reach at startup, so wait for the I2CP port, which i2pd
	// opens last.
	for i, n := range w.relays {
		w.check(n.Await(ctx, "listen", func() error {
			conn, err := n.host.Dial(ctx, routers[i].I2CPAddr())
			if err != nil {
				return err
			}
			return conn.Close()
		}))
	}
}

// describeHop returns the link and settings of hop i, which has the given rank by delay.
func (w *testNetwork) describeHop(i, rank int) (netem.Link, i2pd.RouterConfig) {
	link := netem.Link{Delay: 10*ms + 65*ms*time.Duration(rank)/time.Duration(w.hops-1), Rate: cmp.Or(w.hopRate, defaultHopRate)}
	if w.profile == public {
		link.Delay = closeHopDelay
	}
	var cfg i2pd.RouterConfig
	switch {
	case i%4 == 0:
		cfg.Floodfill, cfg.Args = true, []string{"--loglevel=info"} // for leaseSetsSeen
	case w.profile >= withSlowHops && i%4 == 1:
		slow := slowHops[i/4%len(slowHops)]
		link.Rate, link.Loss, cfg.Args = slow.rate, slow.loss, []string{"--bandwidth=" + slow.class}
	case w.profile >= withChurn && i%8 == 2:
		cfg.Args = []string{"--ntcp2.enabled=false"}
	case w.profile >= withChurn && i%8 == 6:
		cfg.Args = []string{"--limits.transittunnels=10"}
	case w.profile >= withChurn && i == 3:
		cfg.Args = []string{"--ssu2.enabled=false"}
	}
	return link, cfg
}

func (w *testNetwork) newHost(link netem.Link) *netem.Namespace {
	host, err := w.net.Add(link)
	w.check(err)
	return host
}

// newI2pd prepares an i2pd that knows the hops and has i2pd's default exploratory tunnels.
func (w *testNetwork) newI2pd(name string, host *netem.Namespace, cfg i2pd.RouterConfig) (*node, *i2pd.Router) {
	cfg.Version, cfg.Dir, cfg.Addr = i2pd.Newest, w.path(name), host.Addr
	cfg.Args = append(cfg.Args, "--exploratory.inbound.length=2", "--exploratory.outbound.length=2",
		"--exploratory.inbound.quantity=3", "--exploratory.outbound.quantity=3")
	r := i2pd.NewRouter(w.tb, cfg)
	w.check(r.Learn(w.infos))
	launch := func() error { return r.StartWith(w.i2pdEnv) }
	return &node{Process: r.Process, host: host, launch: launch, router: r}, r
}

// newTunnels prepares an i2pd that runs the given tunnels.conf and carries no transit.
func (w *testNetwork) newTunnels(name string, host *netem.Namespace, conf string, args ...string) *node {
	args = append(args, "--tunconf="+w.write(name+"/tunnels.conf", []byte(conf)))
	n, _ := w.newI2pd(name, host, i2pd.RouterConfig{NoTransit: true, Args: args})
	return n
}

// RouterInfos implements javai2p.Network.
func (w *testNetwork) RouterInfos() ([][]byte, error) { return w.infos, nil }

// startChurn makes one hop fail at each interval, for two minutes. Hops are alternately killed and
// black-holed.
func (w *testNetwork) startChurn(interval time.Duration) {
	var churn sync.WaitGroup
	w.tb.Cleanup(churn.Wait)
	order := rand.New(rand.NewPCG(w.seed, 1)).Perm(w.hops)
	churn.Go(func() {
		for i := 0; sleep(w.tb.Context(), interval); i++ {
			hop, how := w.relays[order[i%w.hops]], faults[i%len(faults)]
			w.events.Println("churn:", hop, how)
			how.inject(hop)
			churn.Go(func() {
				if sleep(w.tb.Context(), 2*time.Minute) {
					w.repair(hop, how)
				}
			})
		}
	})
}

// A fault is a way for a router to fail.
type fault string

const (
	killed     fault = "killed"
	blackHoled fault = "black-holed"
)

var faults = []fault{killed, blackHoled}

// inject makes a router fail. If it has an edge, only the edge fails: the router keeps running and
// stays connected to its site, so it has to detect the failure itself.
func (f fault) inject(n *node) {
	switch {
	case f == killed:
		cmp.Or(n.edge, n).Kill()
	case n.edge != nil:
		n.host.SetUplinkCut(true)
	default:
		n.host.SetBlackHole(true)
	}
}

func (w *testNetwork) repair(n *node, f fault) {
	if f == blackHoled {
		n.host.SetBlackHole(false)
		n.host.SetUplinkCut(false)
	} else if err := cmp.Or(n.edge, n).start(); err != nil {
		w.tb.Error(err)
	}
}

// path returns a path in the world's directory, and creates its parent.
func (w *testNetwork) path(name string) string {
	path := filepath.Join(w.dir, name)
	w.check(os.MkdirAll(filepath.Dir(path), 0o700))
	return path
}

func (w *testNetwork) write(name string, content []byte) (path string) {
	path = w.path(name)
	w.check(os.WriteFile(path, content, 0o600))
	return path
}

// check stops the test if err is not nil. It must be called from the test's own goroutine.
func (w *testNetwork) check(err error) {
	w.tb.Helper()
	if err != nil {
		w.tb.Fatal(err)
	}
}

// sleep waits for d, and reports false if ctx is canceled first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// each calls f for all elements concurrently, and waits.
func each[T any](all []T, f func(int, T)) {
	runConcurrently(len(all), func(i int) { f(i, all[i]) })
}

// runConcurrently calls f n times concurrently, and waits.
func runConcurrently(n int, f func(int)) {
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { f(i) })
	}
	calls.Wait()
}
