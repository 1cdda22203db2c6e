package released_test

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/netdb"
	"github.com/onelease/onelease/i2p/router/peers"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/i2p/router/ssu2"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
	"github.com/onelease/onelease/test/testkit/linktest"
	"github.com/onelease/onelease/test/testkit/udpsim"
)

func readJSON[T any](t *testing.T, name string) (v T) {
	t.Helper()
	testkit.Check(t, json.Unmarshal([]byte(goldenfiles.Read(t, name)), &v))
	return v
}

// eachRelease runs a subtest for each release that has Onelease routers.
func eachRelease(t *testing.T, test func(t *testing.T, release string)) {
	for _, release := range releases.Since("0.2") {
		t.Run(release.String(), func(t *testing.T) { test(t, release.String()) })
	}
}

// networkSlots limits the concurrent private networks of the quick tests, whose sockets must fit within 1,024
// open files. The long tests mostly wait, so they have no limit.
var networkSlots = make(chan struct{}, 3)

// privateNetwork starts the only network of a test.
func privateNetwork(t *testing.T) *privatenet.Network {
	t.Helper()
	if !switches.On(switches.Long) {
		networkSlots <- struct{}{}
		t.Cleanup(func() { <-networkSlots })
	}

	network, err := privatenet.Start(t.Context(), privatenet.Config{Dir: t.TempDir()})
	testkit.Check(t, err)
	t.Cleanup(func() { network.Close() })
	return network
}

// TestRouterDirectory checks that an upgraded router keeps its identity, its known routers and
// their profiles. The test loads the caches directly, because a router ignores a cache that it
// cannot read.
func TestRouterDirectory(t *testing.T) {
	eachRelease(t, testRouterDirectory)
}

func testRouterDirectory(t *testing.T, release string) {
	synctest.Test(t, func(t *testing.T) {
		stored := readJSON[struct{ Status routerprocess.Status }](t, release+"/router-status.json").Status
		time.Sleep(time.Until(stored.Since) + 10*time.Minute)
		networkDir := goldenfiles.Unpack(t, release+"/network")
		network, err := router.ReadNetwork(filepath.Join(networkDir, "network.toml"))
		testkit.Check(t, err)
		if network.ID != 99 || len(network.Routers) != 1 || network.Routers[0] != filepath.Join(networkDir, "routers") {
			t.Fatalf("network = %+v, want ID 99 and the release's routers directory", network)
		}
		dir := copyOf(t, release+"/router")
		info, err := router.Describe(router.Config{Dir: dir, Network: network})
		testkit.Check(t, err)
		if hash := info.Hash(); i2p.Base64.EncodeToString(hash[:]) != stored.Router {
			t.Errorf("router hash = %v, want %s", hash, stored.Router)
		}
		upgraded, err := router.Start(t.Context(), router.Config{Dir: copyOf(t, release+"/router"), Network: &router.Network{ID: 99, Sockets: offlineNetwork{}}, Log: slog.New(slog.DiscardHandler)})
		testkit.Check(t, err)
		defer upgraded.Close()
		mode := cmp.Or(router.SSU2Mode(stored.SSU2), router.SSU2Outbound) // 0.2 had no SSU2
		if s := upgraded.Status(); s.Hash != info.Hash() || s.SSU2 != mode {
			t.Errorf("status after the upgrade = %+v, want the same identity and SSU2 mode", s)
		}
		db := netdb.New(netdb.Config{Network: network.ID, Self: info.Hash(), Private: true})
		_, err = db.Load(filepath.Join(dir, "netdb"))
		testkit.Check(t, err)
		if known, floodfills := db.Len(); known != stored.Known || floodfills != stored.Floodfills {
			t.Errorf("loaded %d routers and %d floodfills, want %d and %d", known, floodfills, stored.Known, stored.Floodfills)
		}
		table := peers.New(peers.Config{Routers: db.Routers})
		testkit.Check(t, table.Load(filepath.Join(dir, "peers.json")))
		for _, ri := range db.Routers() {
			if table.Proven(ri.Hash()) {
				return
			}
		}
		t.Error("no loaded profile records an accepted tunnel")
	})
}

// checkServesOnOneleaseRouter runs the Destination on a private network and checks that a visitor can
// fetch its page.
func checkServesOnOneleaseRouter(t *testing.T, cfg onelease.Config, dest i2p.Destination) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	_, access := linktest.Serve(t.Context(), t, privateNetwork(t), "a")
	cfg.Service, cfg.Logger = hello, quiet(t)
	cfg.Routers = []onelease.Router{{Name: "a", Own: &onelease.OwnRouter{Dial: access.Dial, Length: 2}}}
	site, err := onelease.Start(cfg)
	testkit.Check(t, err)
	defer site.Close()
	for assembly.SiteOf(site).Status().Own.LeaseSet.Found.IsZero() {
		testkit.Check(t, ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
	visitor, err := onelease.Start(onelease.Config{Dir: t.TempDir(), Logger: cfg.Logger, Routers: cfg.Routers})
	testkit.Check(t, err)
	defer visitor.Close()
	client := http.Client{Timeout: testkit.HangLimit, Transport: &http.Transport{DialContext: visitor.DialContext, DisableKeepAlives: true}}
	response, err := client.Get("http://" + dest.Base32() + "/")
	testkit.Check(t, err)
	response.Body.Close()
}

func TestSiteOnOwnRouters(t *testing.T) {
	t.Parallel()
	eachRelease(t, testSiteOnOneleaseRouters)
}

func testSiteOnOneleaseRouters(t *testing.T, release string) {
	t.Parallel()
	dir := copyOf(t, release+"/up")
	keys, err := i2p.ReadKeyFile(filepath.Join(dir, onelease.KeysFile))
	testkit.Check(t, err)
	checkServesOnOneleaseRouter(t, onelease.Config{Dir: dir}, keys.Destination)
}

// TestClusterOnOwnRouters checks that the standby backend of a released cluster takes over and
// serves.
func TestClusterOnOwnRouters(t *testing.T) {
	t.Parallel()
	t.Run("0.2", func(t *testing.T) { testClusterOnOneleaseRouters(t, "0.2/cluster") })
	t.Run("0.3", func(t *testing.T) { testClusterOnOneleaseRouters(t, "0.3/cluster-v3") })
}

func testClusterOnOneleaseRouters(t *testing.T, name string) {
	t.Parallel()
	dir, keys := copyOf(t, name), siteKeys(t)
	local, err := controlplane.StartLocal(t.Context(), controlplane.LocalConfig{Dir: dir, Balancers: 1, Keys: keys, Logger: quiet(t)})
	testkit.Check(t, err)
	defer local.Close()
	var before uint64
	for deadline := time.Now().Add(time.Minute); before == 0 && time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		_, before = local.Issued() // 0 until raft has replayed its log
	}
	backend := &onelease.Cluster{Dir: filepath.Join(dir, "two"), Balancers: local.Addresses(), Dial: local.Dial}
	checkServesOnOneleaseRouter(t, onelease.Config{Cluster: backend}, keys.Destination)
	if _, after := local.Issued(); before == 0 || after <= before {
		t.Errorf("LeaseSet sequence number = %d, want more than the stored %d, which must not be 0", after, before)
	}
	testkit.Until(t, "the state has the node list", func() bool { return local.Nodes()[0].Store().State().Version == ledger.NodesVersion })
}

// offlineNetwork simulates a machine without network connectivity.
type offlineNetwork struct{}

func (offlineNetwork) Listen(netip.AddrPort) (net.Listener, error) { return nil, net.ErrClosed }

func (offlineNetwork) Dial(context.Context, netip.Addr, netip.AddrPort) (net.Conn, error) {
	return nil, net.ErrClosed
}

func (offlineNetwork) ListenPacket(addr netip.AddrPort) (ssu2.PacketConn, error) {
	return udpsim.New(0, udpsim.Link{}).Listen(addr, udpsim.Open), nil
}
