package oneleaserouters

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/netdb"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// A privateSite is one site of TestPrivateSites, with its client's secret key.
type privateSite struct {
	Address, Key string
	kind         blind.Auth
	hash         i2p.Hash
	dir          string // of the process
}

var privateKinds = []blind.Auth{blind.X25519, blind.PSK}

// TestPrivateSites serves a private site with each kind of key from behind two edges, in a network with
// floodfills of i2pd and Java I2P. Both routers visit each site with the key from "onelease client add",
// and an edge is killed under their downloads. Onelease visits such sites on i2pd.
func TestPrivateSites(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 12*time.Minute)
	defer cancel()
	const visitorIndex = 6
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 7, Floodfills: 5, Killable: []int{visitorIndex}}
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	// The Java floodfill logs what it has accepted.
	const logStores = "logger.record.net.i2p.router.networkdb.kademlia.PersistentDataStore=INFO\n"
	floodfill := javai2p.Start(t, w.net, javai2p.Config{Floodfill: true, Log: logStores})[0]
	java := javai2p.Start(t, w.net, javai2p.Config{})[0]
	stock := w.net.Router(visitorIndex)
	edges := w.startEdgesApartFrom(stock.Addr().Addr().String(), java.Addr().Addr().String())
	javaClient := java.OpenVisitor(t, javai2p.VisitorOptions{})
	sites := w.startPrivateSites(edges, floodfill)

	var visitors []visitor
	for _, s := range sites {
		session := openWithKey(ctx, t, stock, s.Key)
		visitors = append(visitors,
			dialingVisitor("i2pd with "+string(s.kind), s.Address, func(ctx context.Context) (net.Conn, error) { return session(ctx, s.Address) }),
			dialingVisitor("Java I2P with "+string(s.kind), s.Address, func(ctx context.Context) (net.Conn, error) { return javaClient.Dial(ctx, s.Address+" "+s.Key) }),
		)
	}
	forEach(t, visitors, func(v *visitor) error { return v.awaitPageInAttempts(ctx) })

	stranger := openWithKey(ctx, t, stock, blind.NewKey().Base64())
	var strangers sync.WaitGroup
	defer strangers.Wait()
	for _, s := range sites {
		strangers.Go(func() {
			attempt, stop := context.WithTimeout(ctx, 15*time.Second)
			defer stop()
			if conn, err := stranger(attempt, s.Address); err == nil {
				conn.Close()
				t.Errorf("i2pd reached the %s site with a key that is not authorised", s.kind)
			}
		})
	}
	w.checkLookup(ctx, edges[1], sites[0])
	w.visitPrivateSitesOn(ctx, w.net.Router(5), edges[1])
	strangers.Wait()

	kill := sync.OnceFunc(func() { busiestOf(edges).Kill() })
	forEach(t, visitors, func(v *visitor) error {
		if err := v.awaitPageInAttempts(ctx); err != nil {
			return err
		}
		pause, err := v.slowDownload(ctx, kill)
		t.Logf("%s: the download paused for %v", v.name, pause)
		return err
	})
	forEach(t, visitors, func(v *visitor) error { return v.awaitPageInAttempts(ctx) })

	for _, s := range sites {
		w.checkFloodfills(ctx, floodfill, s)
	}
}

// startEdgesApartFrom starts two edges to which the routers at the given addresses cannot connect. In so
// small a network, visitors would otherwise lose their own tunnels with an edge.
func (w *testNetwork) startEdgesApartFrom(addresses ...string) []*edge {
	edges := []*edge{w.newEdge("a", i2pd.Newest), w.newEdge("b", i2pd.Newest)}
	i2pd.Namespace(0).Shell(w.t, "nft add table ip private; nft add chain ip private edges '{ type filter hook input priority 0; }'")
	for _, e := range edges {
		for _, address := range addresses {
			i2pd.Namespace(0).Shell(w.t, "nft add rule ip private edges ip saddr %v ip daddr %v reject", address, e.Addr().Addr())
		}
	}
	for _, e := range edges {
		e.router.awaitReady()
	}
	return edges
}

func (e *edge) accessFile() string { return filepath.Join(e.router.dir, "router.access") }

// keysStoredAt returns keys whose encrypted LeaseSets are near a floodfill, even if midnight passes.
func keysStoredAt(floodfill *javai2p.Router) *i2p.Keys {
	position := testkit.Must(i2p.ParseRouterInfo(testkit.Must(floodfill.RouterInfo()))).Hash()
	for {
		keys := testkit.Must(i2p.GenerateKeys())
		address := testkit.Must(blind.AddressOf(keys.Destination, true))
		near := func(at time.Time) bool { return netdb.RoutingKey(address.StoreKey(at), at)[0]^position[0] < 4 }
		if near(time.Now()) && near(time.Now().Add(15*time.Minute)) {
			return keys
		}
	}
}

// startPrivateSites runs "onelease up" with a site of each kind, and adds a client to each.
func (w *testNetwork) startPrivateSites(edges []*edge, floodfill *javai2p.Router) (sites []privateSite) {
	t := w.t
	web := httptest.NewServer(handler)
	t.Cleanup(web.Close)
	s := &site{world: w, Process: i2pd.NewProcess("onelease up", filepath.Join(t.TempDir(), "log")), dir: filepath.Join(t.TempDir(), "site")}
	config := fmt.Sprintf("dir = %q\nhops = 2\ndrain-limit = \"1s\"\n", s.dir)
	for _, e := range edges {
		config += fmt.Sprintf("[[own-router]]\nname = %q\naccess = %q\n", e.name, e.accessFile())
	}
	hashes := map[blind.Auth]i2p.Hash{}
	for _, kind := range privateKinds {
		keys, file := keysStoredAt(floodfill), filepath.Join(t.TempDir(), "site.dat")
		testkit.Check(t, i2p.WriteKeyFile(file, keys, i2p.KeyBinary))
		hashes[kind] = keys.Destination.Hash()
		config += fmt.Sprintf("[[site]]\nname = %q\nprivate = %[1]q\nkeys = %q\n", kind, file)
		config += fmt.Sprintf("[[site.service]]\nbuiltin = \"proxy\"\nsettings = { target = %q }\n", web.URL)
	}
	s.args = []string{"up", "--config", testkit.TempFile(t, "up.toml", config, 0o600)}
	t.Cleanup(func() {
		s.Kill()
		if t.Failed() {
			t.Logf("last output of %v:\n%s", s, strings.Join(s.LastWords(40), "\n"))
		}
	})

	// The sites must publish nothing before they have their clients. A floodfill can keep such an entry
	// until it expires, and Java I2P may ask only that one.
	for _, e := range edges {
		testkit.Check(t, e.router.Stop())
		defer func() { testkit.Check(t, e.router.Continue()) }()
	}
	testkit.Check(t, s.Launch(exec.Command(w.program, s.args...)))
	for _, kind := range privateKinds {
		added := privateSite{kind: kind, hash: hashes[kind], dir: s.dir}
		testkit.Within(t, 2*time.Minute, "onelease client add succeeds", func() bool {
			out, err := exec.Command(w.program, "client", "add", "alice", "--dir", s.dir, "--site", string(kind), "--json").Output()
			return err == nil && json.Unmarshal(out, &added) == nil
		})
		sites = append(sites, added)
	}
	return sites
}

var oneHop = []string{"SIGNATURE_TYPE=7", "i2cp.leaseSetEncType=4", "inbound.length=1", "outbound.length=1", "inbound.quantity=2", "outbound.quantity=2"}

// openWithKey opens an unpublished session on i2pd that has a client key, and returns its dial function.
func openWithKey(ctx context.Context, t *testing.T, r *i2pd.Router, key string) func(context.Context, string) (net.Conn, error) {
	streams := testkit.Must(r.OpenStreams(ctx, i2pd.StreamOptions{Unpublished: true, Params: append([]string{"i2cp.leaseSetPrivKey=" + key}, oneHop...)}))
	t.Cleanup(func() { streams.Close() })
	return streams.Dial
}

func dialingVisitor(name, site string, dial func(context.Context) (net.Conn, error)) visitor {
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }}
	return visitor{name, &http.Client{Transport: transport}, site}
}

// awaitPageInAttempts is like awaitPage, but does not wait long for one lost request.
func (v *visitor) awaitPageInAttempts(ctx context.Context) (err error) {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, 30*time.Second)
		_, err = v.awaitPage(attempt)
		cancel()
		if err == nil {
			return nil
		}
	}
	return errors.Join(err, ctx.Err())
}

// forEach runs step for all visitors concurrently, and stops the test if one fails.
func forEach(t testing.TB, visitors []visitor, step func(*visitor) error) {
	t.Helper()
	var running sync.WaitGroup
	for i := range visitors {
		running.Go(func() {
			if err := step(&visitors[i]); err != nil {
				t.Errorf("%s: %v", visitors[i].name, err)
			}
		})
	}
	running.Wait()
	if t.Failed() {
		t.FailNow()
	}
}

// checkLookup checks that "onelease lookup" shows a site's Destination only with a key.
func (w *testNetwork) checkLookup(ctx context.Context, e *edge, s privateSite) {
	lookup := func(more ...string) string {
		args := append([]string{"lookup", s.Address, "--router", e.accessFile(), "--timeout", "1m"}, more...)
		out, _ := exec.CommandContext(ctx, w.program, args...).CombinedOutput() // the output shows the result
		return string(out)
	}
	keyFile := testkit.TempFile(w.t, "key", s.Key+"\n", 0o600)
	testkit.Within(w.t, 4*time.Minute, "a lookup with the key shows the Destination", func() bool {
		return strings.Contains(lookup("--client-key", keyFile), s.hash.Base32())
	})
	testkit.Within(w.t, 4*time.Minute, "a lookup without a key asks for one", func() bool {
		return strings.Contains(lookup(), "needs --client-key")
	})
}

// visitPrivateSitesOn has i2pd host a private site with each kind of key, and visits them from Onelease.
func (w *testNetwork) visitPrivateSitesOn(ctx context.Context, host *i2pd.Router, e *edge) {
	t, key := w.t, blind.NewKey()
	access := testkit.Must(link.ReadAccess(e.accessFile()))
	node := testkit.Must(onelease.Start(onelease.Config{
		Dir: t.TempDir(), Routers: []onelease.Router{{Name: e.name, Own: &onelease.OwnRouter{Dial: access.Dial, Length: 1}}},
		ClientKeys: []string{blind.NewKey().Base64(), key.Base64()},
	}))
	defer node.Close()
	var visitors []visitor
	for i, kind := range privateKinds {
		params := []string{
			"i2cp.leaseSetType=5", "i2cp.leaseSetAuthType=" + strconv.Itoa(i+1),
			fmt.Sprintf("i2cp.leaseSetClient.%s.0=alice:%s", []string{"dh", "psk"}[i], kind.Listed(key).Base64()),
		}
		session := testkit.Must(samclient.OpenStreams(ctx, host.SAMAddr(), samclient.Options{Params: append(params, oneHop...)}))
		defer session.Close()
		ln := testkit.Must(session.Listen(ctx))
		defer ln.Close()
		go func() { _ = http.Serve(ln, handler) }() // until ln is closed
		address := testkit.Must(blind.AddressOf(testkit.Must(i2p.ParseDestinationBase64(session.Destination())), true))
		visitors = append(visitors, dialingVisitor("Onelease with "+string(kind), address.String(), func(ctx context.Context) (net.Conn, error) {
			return node.DialContext(ctx, "i2p", address.String())
		}))
	}
	forEach(t, visitors, func(v *visitor) error { return v.awaitPageInAttempts(ctx) })
}

// checkFloodfills checks that floodfills of both kinds hold a site's encrypted LeaseSet, and that none has
// its Destination.
func (w *testNetwork) checkFloodfills(ctx context.Context, java *javai2p.Router, s privateSite) {
	address, javaLog := testkit.Must(blind.ParseAddress(s.Address)), ""
	encode := func(key i2p.Hash) string { return i2p.Base64.EncodeToString(key[:]) }
	testkit.Within(w.t, 6*time.Minute, "floodfills of both kinds hold the encrypted LeaseSet", func() bool {
		key := address.StoreKey(time.Now())
		javaLog = string(testkit.Must(os.ReadFile(filepath.Join(java.Dir(), "logs", "log-0.txt"))))
		return len(w.net.LookupLeaseSet(ctx, key)) > 0 && regexp.MustCompile(`DataStore: .*`+encode(key)).MatchString(javaLog)
	})
	if plain := w.net.LookupLeaseSet(ctx, s.hash); len(plain) > 0 || strings.Contains(javaLog, encode(s.hash)) {
		w.t.Errorf("a floodfill holds the Destination of the %s site; those of i2pd: %v", s.kind, plain)
	}
}
