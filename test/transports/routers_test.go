//go:build linux

package transports

import (
	"crypto/ecdh"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/ssu2"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) }

const (
	networkID    = 99
	startTimeout = 4 * time.Minute
)

func newEndpoint(tb testing.TB) netip.AddrPort { return netip.AddrPortFrom(i2pd.NewAddr(tb), 20000) }

// routerConfig returns the settings and the RouterInfo of a reachable router.
func routerConfig(tb testing.TB, addr netip.AddrPort) (router.Config, *i2p.RouterInfo) {
	c := router.Config{
		Dir: tb.TempDir(), Addresses: []netip.AddrPort{addr}, Bandwidth: 1 << 30,
		Network: &router.Network{ID: networkID}, Log: slog.New(slog.DiscardHandler),
	}
	return c, testkit.Must(router.Describe(c))
}

func startRouter(tb testing.TB, c router.Config, known []*i2p.RouterInfo) *router.Router {
	c.Network.Infos = known
	r := testkit.Must(router.Start(tb.Context(), c))
	tb.Cleanup(func() { _ = r.Close() })
	return r
}

// seed writes RouterInfos into a directory in i2pd's layout, and returns the path of a network file
// that refers to them.
func seed(tb testing.TB, dir string, infos []*i2p.RouterInfo) string {
	for i, ri := range infos {
		testkit.WriteFile(tb, filepath.Join(dir, "netDb", "rA", fmt.Sprintf("routerInfo-%d.dat", i)), ri.Bytes(), 0o600)
	}
	return testkit.WriteFile(tb, filepath.Join(dir, "network.toml"), fmt.Appendf(nil, "id = %d\nrouters = [%q]\n", networkID, filepath.Join(dir, "netDb")), 0o600)
}

func hops(infos ...*i2p.RouterInfo) (all []tunnel.Hop) {
	for _, ri := range infos {
		key, _ := ri.Identity.EncryptionKey()
		all = append(all, tunnel.Hop{Router: ri.Hash(), Key: key})
	}
	return all
}

// A barePeer is a reachable SSU2 transport without a router.
type barePeer struct {
	*ssu2.Transport
	info *i2p.RouterInfo
}

func startBarePeer(tb testing.TB, addr netip.AddrPort, cfg ssu2.Config) barePeer {
	cfg.Network, cfg.Private, cfg.Conns = networkID, true, []ssu2.PacketConn{testkit.Must(ssu2.Listen(addr, false))}
	cfg.Router, cfg.Keys.Static = testkit.Must(i2p.GenerateRouterKeys()), testkit.Must(ecdh.X25519().GenerateKey(rand.Reader))
	rand.Read(cfg.Keys.Intro[:])
	info := testkit.Must(i2p.SignRouterInfo(i2p.RouterInfo{
		Published: time.Now(), Addresses: []i2p.RouterAddress{cfg.Keys.Address(addr, 0)},
		Options: i2p.Mapping{"caps": "XRG", "netId": fmt.Sprint(networkID), "router.version": "0.9.68"},
	}, cfg.Router))
	cfg.Info = func() *i2p.RouterInfo { return info }
	p := barePeer{testkit.Must(ssu2.New(cfg)), info}
	p.Serve()
	tb.Cleanup(func() { p.Close() })
	return p
}
