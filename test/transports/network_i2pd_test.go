//go:build linux

package transports

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// Indexes of the routers with the oldest and the newest i2pd version in the results of
// startUDPOnly.
const oldestIndex, newestIndex = 5, 7

// startUDPOnly starts five floodfills and three other i2pd routers. Each starts after the routers
// that it knows, because i2pd sends a Token Request only once, and two routers that dial each other
// at the same time both fail.
func startUDPOnly(t *testing.T) (routers []*i2pd.Router, infos []*i2p.RouterInfo) {
	for i := range newestIndex + 1 {
		cfg := i2pd.RouterConfig{Version: i2pd.Newest, Dir: t.TempDir(), Addr: i2pd.NewAddr(t), Floodfill: i < oldestIndex, Args: []string{"--ntcp2.enabled=false"}}
		if i == oldestIndex {
			cfg.Version = i2pd.Oldest
		}
		r := i2pd.NewRouter(t, cfg)
		info := testkit.Must(r.MakeIdentity(t.Context()))
		if bytes.Contains(info, []byte("NTCP2")) {
			t.Fatal("i2pd publishes an NTCP2 address, want SSU2 only")
		}
		seed(t, r.Dir(), infos)
		testkit.Check(t, r.Start())
		testkit.Check(t, r.Await(t.Context(), "listen", func() error {
			conn, err := net.Dial("tcp", r.I2CPAddr())
			if err != nil {
				return err
			}
			return conn.Close()
		}))
		routers, infos = append(routers, r), append(infos, testkit.Must(i2p.ParseRouterInfo(info)))
	}
	return routers, infos
}

// A netDB implements javai2p.Network.
type netDB []*i2p.RouterInfo

func (db netDB) RouterInfos() (all [][]byte, _ error) {
	for _, ri := range db {
		all = append(all, ri.Bytes())
	}
	return all, nil
}

// TestSSU2OnlyNetwork runs its subtests on one network of the oldest and the newest i2pd and Java
// I2P, all without NTCP2.
func TestSSU2OnlyNetwork(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	program := programs.Build(t, "cmd/onelease")
	// Onelease routers always publish NTCP2, and would use it among themselves.
	i2pd.Namespace(0).Shell(t, `nft 'add table ip udponly; add chain ip udponly in { type filter hook input priority 0; }; add rule ip udponly in tcp dport 20000 reject with tcp reset'`)
	stock, infos := startUDPOnly(t)
	networkFile := seed(t, t.TempDir(), infos)
	// Java I2P chooses no hop without an NTCP2 address, so its tunnels go through Onelease routers.
	known := slices.Clone(infos)
	for range 2 {
		c, info := routerConfig(t, newEndpoint(t))
		startRouter(t, c, infos)
		known = append(known, info)
	}
	java := javai2p.Start(t, netDB(known), javai2p.Config{Settings: "i2np.ntcp.enable=false\n"})[0]
	visitors := map[string]*http.Client{
		"the oldest i2pd": samVisitor(t, stock[oldestIndex]),
		"the newest i2pd": samVisitor(t, stock[newestIndex]),
		"Java I2P":        java.OpenVisitor(t, javai2p.VisitorOptions{Hops: 1}).HTTPClient(),
	}

	parent := t // routers must outlive their subtests, because stopping one would break the tunnels of other subtests
	// serve runs "onelease up" with an embedded router, and makes all visitors fetch a page.
	serve := func(t *testing.T, ns i2pd.Namespace, settings string) (url string) {
		dir, keys := parent.TempDir(), testkit.Must(i2p.GenerateKeys())
		testkit.WriteFile(t, filepath.Join(dir, "www", "page"), page, 0o600)
		runIn(parent, ns, program, "up", "--dir", filepath.Join(dir, "state"), "--keys", testkit.WriteFile(t, filepath.Join(dir, "site.dat"), keys.Bytes(), 0o600),
			"--hops", "2", "--site", filepath.Join(dir, "www"),
			"--config", testkit.WriteFile(t, filepath.Join(dir, "up.toml"), fmt.Appendf(nil, "[[own-router]]\nname = 'a'\nnetwork = %q\n%s", networkFile, settings), 0o600))
		url = "http://" + keys.Destination.Base32() + "/page"
		for name, client := range visitors {
			eventually(t, startTimeout, "a visit from "+name, func() error { return fetch(t, client, url) })
		}
		return url
	}
	testAddressChange := func(t *testing.T, h *natHost, settings string) {
		url := serve(t, h.Namespace, settings)
		h.setAddress(t, 3)
		// Use a new visitor, since one with the old LeaseSet would only measure its own router's
		// cache.
		eventually(t, 2*time.Minute, "a visit after an address change", func() error { return fetch(t, samVisitor(t, stock[newestIndex]), url) })
	}
	var wg sync.WaitGroup
	for name, test := range map[string]func(*testing.T){
		"published":         func(t *testing.T) { serve(t, 0, fmt.Sprintf("address = ['%v']", newEndpoint(t))) },
		"NAT":               func(t *testing.T) { testAddressChange(t, newNATHost(parent), "") },
		"NAT outbound only": func(t *testing.T) { testAddressChange(t, newNATHost(parent), "ssu2 = 'outbound'") },
		"NAT address auto":  func(t *testing.T) { testAddressChange(t, newNATHost(parent).forwardPorts(t), "address = ['auto']") },
	} {
		wg.Go(func() { t.Run(name, test) })
	}
	wg.Wait()
	t.Run("transit", func(t *testing.T) { testTransit(t, infos, infos[oldestIndex], infos[newestIndex]) })
}

var page = bytes.Repeat([]byte("onelease"), 8000)

func samVisitor(t *testing.T, r *i2pd.Router) *http.Client {
	session, err := r.OpenStreams(t.Context(), i2pd.StreamOptions{Unpublished: true})
	testkit.Check(t, err)
	t.Cleanup(func() { session.Close() })
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		return session.Dial(ctx, strings.TrimSuffix(addr, ":80"))
	}}}
}

func fetch(t *testing.T, client *http.Client, url string) error {
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	response, err := client.Do(testkit.Must(http.NewRequestWithContext(ctx, "GET", url, nil)))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || !bytes.Equal(body, page) {
		return fmt.Errorf("unexpected response %s with %d bytes: %v", response.Status, len(body), err)
	}
	return nil
}

// testTransit sends a message out and back through tunnels in which an Onelease router is the
// middle hop between an i2pd without SSU2 and one without NTCP2.
func testTransit(t *testing.T, network []*i2p.RouterInfo, udpOnly ...*i2p.RouterInfo) {
	stock := i2pd.NewRouter(t, i2pd.RouterConfig{Version: i2pd.Newest, Dir: t.TempDir(), Addr: i2pd.NewAddr(t), Args: []string{"--ssu2.enabled=false"}})
	tcpOnly := testkit.Must(i2p.ParseRouterInfo(testkit.Must(stock.MakeIdentity(t.Context()))))
	hopConfig, hop := routerConfig(t, netip.AddrPortFrom(i2pd.NewAddr(t), 20500))
	creatorConfig, creator := routerConfig(t, netip.AddrPortFrom(i2pd.NewAddr(t), 20500))
	seed(t, stock.Dir(), []*i2p.RouterInfo{hop, creator})
	testkit.Check(t, stock.Start())
	known := slices.Concat(network, []*i2p.RouterInfo{tcpOnly, hop})
	middle, r := startRouter(t, hopConfig, known), startRouter(t, creatorConfig, known)
	for _, peer := range udpOnly {
		var arrived atomic.Bool
		pool := r.NewPool(tunnel.PoolConfig{
			Inbound: 1, Outbound: 1, OutboundHops: hops(tcpOnly, hop, peer), InboundHops: hops(peer, hop, tcpOnly),
			Receive: func(_ *tunnel.Inbound, m i2np.Message) {
				arrived.CompareAndSwap(false, bytes.Equal(m.Body, page[:10_000]))
			},
		})
		eventually(t, startTimeout, "a round trip through i2pd with I2P version "+peer.Options["router.version"], func() error {
			if arrived.Load() {
				return nil
			}
			in, out := pool.Inbound(), pool.Outbound(0)
			if in == nil || out == nil {
				return tunnel.ErrNoTunnel
			}
			return errors.Join(errors.New("no message"), out.SendToTunnel(in.Lease().Gateway, in.Lease().Tunnel, i2np.New(i2np.TypeData, page[:10_000])))
		})
	}
	if s := middle.Status(); s.Tunnels.Transit < 2*len(udpOnly) || s.NTCP2Peers == 0 || s.SSU2Peers == 0 {
		t.Errorf("middle hop status = %+v, want at least %d transit tunnels, and peers on both transports", s, 2*len(udpOnly))
	}
}
