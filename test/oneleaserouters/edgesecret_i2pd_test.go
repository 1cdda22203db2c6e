package oneleaserouters

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// TestFloodfillEdgeIsRefused checks that the RouterInfo of a real floodfill is refused as an edge.
func TestFloodfillEdgeIsRefused(t *testing.T) {
	floodfill := i2pd.NewRouter(t, i2pd.RouterConfig{Version: i2pd.Newest, Dir: t.TempDir(), Addr: i2pd.NewAddr(t), Floodfill: true})
	testkit.Must(floodfill.MakeIdentity(t.Context()))
	out, err := i2pd.Namespace(0).Command(programs.Build(t, "cmd/onelease"), "router", "--dir", t.TempDir(), "--edge", floodfill.Dir()).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "floodfill = false") {
		t.Errorf("onelease router = %v, %q; want a refusal that names the setting", err, out)
	}
}

// TestBuildThroughEdgeGetsNoAnswer gives another router the secret identity behind an edge. A
// tunnel build through the edge to that identity must arrive, and get neither acceptance nor
// refusal, since either would confirm the identity.
func TestBuildThroughEdgeGetsNoAnswer(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	network := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 6, Floodfills: 5})
	files := testkit.Must(network.RouterInfos())
	var infos []*i2p.RouterInfo
	for _, file := range files {
		infos = append(infos, testkit.Must(i2p.ParseRouterInfo(file)))
	}
	edge := i2pd.NewRouter(t, i2pd.RouterConfig{Version: i2pd.Newest, Dir: t.TempDir(), Addr: i2pd.NewAddr(t)})
	testkit.Must(edge.MakeIdentity(t.Context()))
	testkit.Check(t, edge.Learn(files))
	testkit.Check(t, edge.Start())
	start := func(c router.Config) *router.Router {
		c.Dir, c.Log = t.TempDir(), slog.New(slog.DiscardHandler)
		r := testkit.Must(router.Start(t.Context(), c))
		t.Cleanup(func() { _ = r.Close() })
		return r
	}
	hidden := start(router.Config{Edge: edge.Dir(), EdgeAddress: edge.Addr()})
	stranger := start(router.Config{
		Addresses: []netip.AddrPort{netip.AddrPortFrom(i2pd.NewAddr(t), 20000)},
		Network:   &router.Network{ID: 99, Infos: append(infos, hidden.Info())},
	})
	pool := stranger.NewPool(tunnel.PoolConfig{Inbound: 1, Outbound: 1})
	buildTo := func(last *i2p.RouterInfo) error {
		var hops []tunnel.Hop
		for _, ri := range []*i2p.RouterInfo{hidden.Info(), last} { // Info is the edge's
			key, _ := ri.Identity.EncryptionKey()
			hops = append(hops, tunnel.Hop{Router: ri.Hash(), Key: key})
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, _, err := pool.Build(ctx, hops, false)
		return err
	}
	testkit.Within(t, 2*time.Minute, "a tunnel is built through the edge to a public router", func() bool { return buildTo(infos[0]) == nil })
	testkit.Within(t, 2*time.Minute, "i2pd saves the secret identity", func() bool { return len(savedIdentities(edge.Dir())) > 0 })

	dropped := func() uint64 { return hidden.TunnelStats().Drops.Expired }
	before := dropped()
	testkit.Within(t, 2*time.Minute, "a build request reaches the secret identity", func() bool {
		for _, secret := range savedIdentities(edge.Dir()) {
			err := buildTo(secret)
			if refusal, ok := errors.AsType[*tunnel.RefusedError](err); err == nil || (ok && refusal.Router == secret.Hash()) {
				t.Fatalf("build to the secret identity = %v, want no answer", err)
			}
		}
		return dropped() > before
	})
}
