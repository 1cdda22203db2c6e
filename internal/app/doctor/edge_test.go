package doctor

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/internal/testkit/edgetest"
)

func acceptAny(context.Context, string) (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, nil
}

// withEdge returns a function that adds an edge with the given RouterInfo capabilities to a setup.
func withEdge(caps string, listens bool) func(*setup) {
	return func(s *setup) {
		s.cfg.Edges = []Edge{{Dir: edgetest.WriteDir(s.t, func(ri *i2p.RouterInfo) { ri.Options["caps"] = caps })}}
		if dial := s.cfg.Dial; listens {
			s.cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				if addr == "127.0.0.1:9" {
					return acceptAny(ctx, addr)
				}
				return dial(ctx, addr)
			}
		}
	}
}

func TestUnsuitableEdgesGetTheirFix(t *testing.T) {
	option := func(key, value string) string {
		return edgetest.WriteDir(t, func(ri *i2p.RouterInfo) { ri.Options[key] = value })
	}
	java := t.TempDir()
	testkit.WriteFile(t, java+"/router.config", "", 0o600)
	for _, test := range []struct {
		name, dir string
		state     State
		fix       string
	}{
		{"suitable", option("caps", "XR"), OK, ""},
		{"too old", option("router.version", "0.9.57"), Fail, "apt install i2pd"},
		{"floodfill", option("caps", "XfR"), Fail, "floodfill = false"},
		{"no transit", option("caps", "XRG"), Warn, "notransit = false"},
		{"slow", option("caps", "OR"), Warn, "bandwidth = X"},
		{"congested", option("caps", "XRD"), Warn, "transittunnels = "},
		{"no NTCP2", edgetest.WriteDir(t, func(ri *i2p.RouterInfo) { ri.Addresses = nil }), Fail, "[ntcp2]"},
		{"behind a NAT", edgetest.WriteDir(t, func(ri *i2p.RouterInfo) { ri.Addresses[0].Options["host"] = "91.1.1.2" }), Fail, "onelease-edge-address"},
		{"stale", edgetest.WriteDir(t, func(ri *i2p.RouterInfo) { ri.Published = time.Now().Add(-3 * time.Hour) }), Warn, "systemctl start i2pd"},
		{"unreadable", t.TempDir(), Fail, "/var/lib/i2pd"},
		{"Java", java, Fail, "I2CP"},
	} {
		got := Run(t.Context(), Config{
			Edges: []Edge{{Dir: test.dir}}, Dial: acceptAny, EdgeSources: func() ([]netip.Addr, error) { return nil, nil },
		}).Results
		if len(got) != 1 || got[0].State != test.state || !strings.Contains(got[0].Found, test.fix) {
			t.Errorf("%s: results = %+v, want one with state %s and a fix with %q", test.name, got, test.state, test.fix)
		}
	}
}

// withEdgeAhead adds an edge whose time is 90 s ahead of the machine's clock.
func withEdgeAhead(s *setup) {
	withEdge("XR", true)(s)
	written := time.Now().Add(-90 * time.Second)
	testkit.Check(s.t, os.Chtimes(filepath.Join(s.cfg.Edges[0].Dir, "router.info"), written, written))
}
