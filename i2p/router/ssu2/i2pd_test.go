package ssu2

import (
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/testkit"
)

func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) }

var lastIPv6 atomic.Uint32

// stockAddr adds an address that looks public to the test's isolated namespace.
func stockAddr(t *testing.T, f Family) netip.Addr {
	if f == IPv4 {
		return i2pd.NewAddr(t)
	}
	ip := netip.AddrFrom16([16]byte{0x2a, 0, 0, byte(lastIPv6.Add(1)), 15: 1})
	if out, err := exec.Command("ip", "addr", "add", ip.String()+"/128", "dev", "lo", "nodad").CombinedOutput(); err != nil {
		t.Fatalf("ip addr add: %v: %s", err, out)
	}
	return ip
}

// TestI2PD makes a stock i2pd play each role that a reachable router can. Package test/transports
// covers the other roles.
func TestI2PD(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	for _, version := range []string{i2pd.Oldest, i2pd.Newest} {
		for _, f := range []Family{IPv4, IPv6} {
			t.Run(version+"/"+f.String(), func(t *testing.T) {
				t.Parallel()
				// The newest i2pd is not an introducer if it is a floodfill, but dials on request
				// only if it is one.
				newProbe(t, startI2PD(t, version, f, false), f).serverRoles()
				newProbe(t, startI2PD(t, version, f, true), f).clientRoles()
			})
		}
	}
}

func TestJavaI2P(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	java := javai2p.Start(t, i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 6}), javai2p.Config{})[0]
	p := newProbe(t, testkit.Must(i2p.ParseRouterInfo(testkit.Must(java.RouterInfo()))), IPv4)
	p.serverRoles()
	p.clientRoles()
}

func startI2PD(t *testing.T, version string, f Family, floodfill bool) *i2p.RouterInfo {
	cfg := i2pd.RouterConfig{Version: version, Dir: t.TempDir(), Addr: i2pd.NewAddr(t), Floodfill: floodfill}
	if f == IPv6 {
		cfg.Args = []string{"--ipv6", "--address6=" + stockAddr(t, f).String()}
	}
	r := i2pd.NewRouter(t, cfg)
	info := testkit.Must(i2p.ParseRouterInfo(testkit.Must(r.MakeIdentity(t.Context()))))
	if err := r.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(strings.Join(testkit.Must(r.Log(30)), "\n"))
		}
	})
	return info
}

// A probe tests a stock router with nodes that connect to it.
type probe struct {
	world
	t     *testing.T
	stock *i2p.RouterInfo
	open  *node // reachable, and connected to the stock router
}

func newProbe(t *testing.T, stock *i2p.RouterInfo, f Family) *probe {
	p := &probe{world: world{tb: t, family: f}, t: t, stock: stock}
	p.netDB.Store(stock.Hash(), stock)
	p.open = p.add(spec{})
	eventually(t, "the stock router accepts a session", func() bool { return p.open.Connect(t.Context(), stock) == nil })
	return p
}

func (p *probe) add(s spec) *node {
	s.at = netip.AddrPortFrom(stockAddr(p.t, p.family), 9500)
	s.configure = func(c *Config) { c.Fixed[p.family] = s.at }
	return p.start(s)
}

func (p *probe) addIntroduced(by *i2p.RouterInfo) *node {
	n := p.add(spec{hidden: true, helpers: []*i2p.RouterInfo{by}})
	n.Announce()
	eventually(p.t, "a relay tag is granted", func() bool { return len(addressOf(n.info(), p.family).introducers) > 0 })
	return n
}

func (p *probe) serverRoles() {
	large := p.add(spec{hidden: true, edit: padInfo(1400)})
	eventually(p.t, "the stock router accepts a compressed RouterInfo in fragments", func() bool { return large.Connect(p.t.Context(), p.stock) == nil })
	for role, via := range map[string]*i2p.RouterInfo{"Charlie": p.open.info(), "Bob": p.stock} {
		eventually(p.t, "the stock router is "+role+" in a peer test", func() bool {
			alice := p.add(spec{hidden: true}) // unknown to Charlie
			defer alice.Close()
			bob, err := alice.connect(p.t.Context(), via, alice.routes(via))
			return err == nil && alice.test(bob, alice.at) == Reachable
		})
	}
	charlie := p.addIntroduced(p.stock)
	eventually(p.t, "the stock router is Bob in an introduction", func() bool { return p.open.Connect(p.t.Context(), charlie.info()) == nil })
}

func (p *probe) clientRoles() {
	p.answerTo("the stock router answers a fragmented message", p.open)
	p.answerTo("the stock router dials", p.add(spec{}))
	// Java I2P 2.7 gives up unless it is already connected to an introducer.
	p.answerTo("the stock router is Alice in an introduction", p.addIntroduced(p.open.info()))
}

// answerTo makes the stock router send its RouterInfo to n, and waits for it. The request takes
// three fragments.
func (p *probe) answerTo(what string, n *node) {
	stock := p.stock.Hash()
	store := i2np.DatabaseStore{Key: n.hash, Type: i2p.StoreRouterInfo, Data: i2np.StoredRouterInfo(n.info())}
	p.open.send(stock, i2np.New(i2np.TypeDatabaseStore, store.Body()))
	lookup := i2np.DatabaseLookup{Key: stock, Kind: i2np.LookupRouterInfo, Gateway: n.hash}
	for range 80 {
		lookup.Excluded = append(lookup.Excluded, i2p.Hash(randomBytes(32)))
	}
	time.Sleep(time.Second) // Java I2P handles the two messages concurrently
	n.take()
	eventually(p.t, what, func() bool {
		p.open.send(stock, i2np.New(i2np.TypeDatabaseLookup, lookup.Body()))
		time.Sleep(time.Second)
		return slices.ContainsFunc(n.take(), func(m i2np.Message) bool { return m.Type == i2np.TypeDatabaseStore && i2p.Hash(m.Body) == stock })
	})
}

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	begin := time.Now()
	for ; !done(); time.Sleep(500 * ms) {
		if time.Since(begin) > time.Minute {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
	t.Logf("%s: %.1f s", what, time.Since(begin).Seconds())
}
