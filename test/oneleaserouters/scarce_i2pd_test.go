package oneleaserouters

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/hoporder"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/testkit"
)

const (
	scarceJavaHops = 3
	// scarceWillingHops is the number of i2pd hops that accept tunnels at first. One more never does.
	scarceWillingHops = 4
	// scarcePeriod is how long builds are counted.
	scarcePeriod = 3 * time.Minute
	// maxBuildRatio is how many builds a router may send for each build of the control.
	maxBuildRatio = 3
)

// TestScarceHops runs sites behind edges in a network whose floodfills are all Java I2P, with their
// throttles on: as hops they accept four tunnels for each neighbour in 220 s, and then drop requests.
//
// First a site with the rules and quotas of the public network must serve a page. Then the i2pd
// hops refuse all new tunnels, and two sites start beside a server tunnel of i2pd, one with those
// rules and one with the rules of a private network. Neither may send many more builds than the
// server tunnel, nor blame its edge.
func TestScarceHops(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	const proxyPort = "4457"
	n := newScarceNetwork(t)
	edge := n.startRouter("edge", defaultExploration...)
	n.startRouter("visitor", append(httpProxy(proxyPort), "--notransit")...)
	n.awaitLookups()

	first := n.startSite("first site", edge, n.publicRules())
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute) // long enough for two resets of the throttles
	defer cancel()
	start := time.Now()
	// Java I2P ignores a visitor that keeps looking up a site, so the visitor waits until it is published.
	if err := first.Ready(ctx); err != nil {
		t.Fatalf("wait for the first site: %v", err)
	}
	t.Logf("ready after %v", time.Since(start).Round(time.Second))
	v := behindProxy(proxyPort, first.Destination().Base32())
	if _, err := v.awaitPage(ctx); err != nil {
		t.Fatalf("first page: %v", err)
	}
	t.Logf("first page after %v and %d builds", time.Since(start).Round(time.Second), first.builds())
	first.checkEdgeNotBlamed(t)
	testkit.Check(t, first.Close())

	for _, hop := range n.willing {
		declineTransit(t, hop)
	}
	control := n.startServerTunnel()
	sites := []*scarceSite{
		n.startSite("site with public rules", edge, n.publicRules()),
		n.startSite("site with private rules", n.startRouter("second edge", defaultExploration...), nil),
	}
	time.Sleep(scarcePeriod)

	controlBuilds, throttled := countBuilds(control), n.countThrottled()
	t.Logf("control: %d builds; Java I2P throttled %d requests of all routers", controlBuilds, throttled)
	if throttled == 0 {
		t.Error("Java I2P throttled no request, want scarce hops")
	}
	for _, s := range sites {
		builds := s.builds()
		t.Logf("%s: %d builds: %+v", s.name, builds, s.router().Embedded.Status().Builds)
		if builds > maxBuildRatio*controlBuilds {
			t.Errorf("%s sent %d builds, want at most %d times the control's %d", s.name, builds, maxBuildRatio, controlBuilds)
		}
		s.checkEdgeNotBlamed(t)
	}
}

// publicRules returns the test's network with the rules and quotas of the public one.
func publicRules() *router.Network { return &router.Network{ID: 99, PublicRules: true} }

// publicRules also lists the network's routers. A site needs every one of so few, and could not
// find them all through throttled floodfills.
func (n *scarceNetwork) publicRules() *router.Network {
	network := publicRules()
	for _, info := range n.infos {
		network.Infos = append(network.Infos, testkit.Must(i2p.ParseRouterInfo(info)))
	}
	return network
}

// defaultExploration restores i2pd's default exploratory tunnels, which package i2pd shortens.
var defaultExploration = []string{
	"--exploratory.inbound.length=2", "--exploratory.outbound.length=2",
	"--exploratory.inbound.quantity=3", "--exploratory.outbound.quantity=3",
}

// A scarceNetwork has Java floodfills with throttles, and a few i2pd hops.
type scarceNetwork struct {
	t       *testing.T
	infos   [][]byte // RouterInfos of all hops
	willing []*i2pd.Router
	java    []*javai2p.Router
	// lookupsAt is when all floodfills answer lookups. Java I2P 2.7 drops them for two minutes.
	lookupsAt time.Time
}

func newScarceNetwork(t *testing.T) *scarceNetwork {
	n := &scarceNetwork{t: t}
	for i := range scarceWillingHops {
		n.willing = append(n.willing, n.newRouter(fmt.Sprint("hop", i)))
	}
	hops := append(slices.Clone(n.willing), n.newRouter("refusing hop", "--notransit"))
	for _, hop := range hops {
		n.infos = append(n.infos, testkit.Must(hop.RouterInfo()))
	}
	for _, hop := range hops {
		n.start(hop)
	}
	// Java routers start one at a time, so that each knows the earlier ones.
	for range scarceJavaHops {
		java := javai2p.Start(t, n, javai2p.Config{Floodfill: true, Throttles: true})[0]
		n.lookupsAt = time.Now().Add(2 * time.Minute)
		var info []byte
		testkit.Within(t, 3*time.Minute, "Java I2P announces that it is a floodfill", func() bool {
			time.Sleep(200 * time.Millisecond)
			info, _ = java.RouterInfo() // the router may be rewriting it
			parsed, err := i2p.ParseRouterInfo(info)
			return err == nil && strings.Contains(parsed.Options["caps"], "f")
		})
		n.java, n.infos = append(n.java, java), append(n.infos, info)
	}
	return n
}

// RouterInfos implements javai2p.Network.
func (n *scarceNetwork) RouterInfos() ([][]byte, error) { return n.infos, nil }

func (n *scarceNetwork) awaitLookups() { time.Sleep(time.Until(n.lookupsAt)) }

// newRouter prepares an i2pd and generates its identity.
func (n *scarceNetwork) newRouter(name string, args ...string) *i2pd.Router {
	r := i2pd.NewRouter(n.t, i2pd.RouterConfig{Version: i2pd.Newest, Dir: filepath.Join(n.t.TempDir(), name), Addr: i2pd.NewAddr(n.t), Args: args})
	testkit.Must(r.MakeIdentity(n.t.Context()))
	return r
}

func (n *scarceNetwork) start(r *i2pd.Router) {
	testkit.Check(n.t, r.Learn(n.infos))
	testkit.Check(n.t, r.Start())
}

func (n *scarceNetwork) startRouter(name string, args ...string) *i2pd.Router {
	r := n.newRouter(name, args...)
	n.start(r)
	return r
}

// startServerTunnel starts an i2pd with a default server tunnel, which gets no visitors.
func (n *scarceNetwork) startServerTunnel() *i2pd.Router {
	r := n.newRouter("control", append(slices.Clone(defaultExploration), "--loglevel=debug", "--notransit")...)
	const tunnel = "[site]\ntype = server\nhost = 127.0.0.1\nport = 9\nkeys = site.dat\n"
	testkit.WriteFile(n.t, filepath.Join(r.Dir(), "tunnels.conf"), tunnel, 0o600)
	n.start(r)
	return r
}

var consoleToken = regexp.MustCompile(`token=(\d+)`)

// declineTransit makes a running i2pd refuse new tunnels, with a command of its web console.
func declineTransit(t *testing.T, r *i2pd.Router) {
	t.Helper()
	get := func(query string) []byte {
		response, err := http.Get("http://" + r.HTTPAddr() + "/?" + query)
		if err != nil {
			t.Fatalf("web console of %v: %v", r, err)
		}
		defer response.Body.Close()
		return testkit.Must(io.ReadAll(response.Body))
	}
	token := consoleToken.Find(get("page=commands"))
	get("cmd=disable_transit&" + string(token))
	if !bytes.Contains(get("page=commands"), []byte("cmd=enable_transit")) {
		t.Fatalf("%v still accepts tunnels", r)
	}
}

// A scarceSite is a site with default settings behind one edge.
type scarceSite struct {
	*onelease.Node
	name  string
	blame *blameWatch
}

// startSite starts a site. If network is nil, it has the rules of a private network.
func (n *scarceNetwork) startSite(name string, edge *i2pd.Router, network *router.Network) *scarceSite {
	t := n.t
	const routerName = "a"
	keys := testkit.Keys(t)
	for !n.hasHopForEachPosition(ctlwire.PoolKey(keys, routerName, false)) {
		keys = testkit.Keys(t)
	}
	log := testkit.Must(os.Create(filepath.Join(t.TempDir(), "log")))
	t.Cleanup(func() {
		if t.Failed() {
			lines, _ := i2pd.Tail(log.Name(), 40)
			t.Logf("last log lines of the %s:\n%s", name, strings.Join(lines, "\n"))
		}
		log.Close()
	})
	settings := &onelease.OwnRouter{Config: router.Config{EdgeAddress: edge.Addr(), Network: network}}
	node, err := onelease.Start(onelease.Config{
		Keys: keys, Dir: t.TempDir(), Service: service(handler), Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})),
		Routers: []onelease.Router{{Name: routerName, Edge: edge.Dir(), Own: settings}},
	})
	if err != nil {
		t.Fatalf("start the %s: %v", name, err)
	}
	t.Cleanup(func() { _ = node.Close() })
	s := &scarceSite{Node: node, name: name}
	s.blame = watchBlame(t, edge, func() uint64 { return s.router().Suspicions })
	return s
}

func (s *scarceSite) router() assembly.OwnRouterStatus {
	return assembly.SiteOf(s.Node).Status().Own.Routers[0]
}

// builds returns how many builds have succeeded, were refused or have timed out.
func (s *scarceSite) builds() int {
	b := s.router().Embedded.Status().Builds
	return int(b.Succeeded + b.Refused + b.TimedOut)
}

// checkEdgeNotBlamed ends the watch of the edge, and checks its result.
func (s *scarceSite) checkEdgeNotBlamed(t *testing.T) {
	t.Helper()
	healthy, starved := s.blame.stop()
	if starved > 0 {
		t.Logf("%s: the edge was reported as unresponsive %d times while it waited for a processor", s.name, starved)
	}
	if losses := s.router().Losses; healthy > 0 || losses > 0 {
		t.Errorf("%s: the healthy edge was reported as unresponsive %d times and as lost %d times, want never", s.name, healthy, losses)
	}
}

// hasHopForEachPosition reports whether a pool's key allows a willing hop at each position. The
// strict rules reserve a position for a quarter of all routers, which here is often empty.
func (n *scarceNetwork) hasHopForEachPosition(secret [32]byte) bool {
	const length = 3
	var willing []i2p.Hash
	for _, info := range n.infos[:scarceWillingHops] {
		willing = append(willing, testkit.Must(i2p.ParseRouterInfo(info)).Hash())
	}
	for _, inbound := range []bool{false, true} {
		key := hoporder.NewKey(secret, inbound)
		for position := range length {
			if !slices.ContainsFunc(willing, func(hop i2p.Hash) bool { return key.Allows(hop, position, length) }) {
				return false
			}
		}
	}
	return true
}

// countThrottled returns how many build requests the Java routers have throttled.
func (n *scarceNetwork) countThrottled() (count int) {
	for _, java := range n.java {
		log := testkit.Must(os.ReadFile(filepath.Join(java.Dir(), "logs", "log-0.txt")))
		count += strings.Count(string(log), " throttle)")
	}
	return count
}

// countBuilds returns how many builds of an i2pd with a debug log have succeeded, were refused or
// have timed out.
func countBuilds(r *i2pd.Router) (count int) {
	for _, result := range []string{" has been created", " has been declined", " timeout, deleted"} {
		for _, line := range testkit.Must(r.Mentions(result)) {
			if strings.Contains(line, " - Tunnel: ") {
				count++
			}
		}
	}
	return count
}
