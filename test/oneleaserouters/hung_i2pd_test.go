package oneleaserouters

import (
	"context"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
)

// TestSoakHung hangs the router that serves a download, or silently cuts the connection to it, so
// that the connection stays open but carries no data. Visitors pause for about a second, unless the
// timers of their own routers make them wait longer.
func TestSoakHung(t *testing.T) {
	soakOnly(t)
	const (
		port   = "4444"
		rounds = 10
		size   = 8_000_000
		// minOutage is the minimum duration of each fault, which is long enough for the site to
		// drop the router. A loss makes the site sign several LeaseSets, each dated a second after
		// the previous one, and on mere suspicion it signs none that would be dated far ahead.
		// Losses must therefore not follow each other faster than this.
		minOutage = 6 * time.Second
	)
	w := newWorld(t, i2pd.Config{Version: i2pd.Newest, Routers: 8, Floodfills: 5, Args: map[int][]string{6: httpProxy(port)}})
	cfg := onelease.Config{Dir: filepath.Join(t.TempDir(), "site"), Service: service(handler)}
	var conns [3]atomic.Pointer[cuttableConn]
	for i, r := range w.routers {
		access, err := link.ReadAccess(filepath.Join(r.dir, "router.access"))
		if err != nil {
			t.Fatal(err)
		}
		cfg.Routers = append(cfg.Routers, onelease.Router{Name: names[i], Own: &onelease.OwnRouter{Length: 2, Dial: func(ctx context.Context) (net.Conn, error) {
			conn, err := access.Dial(ctx)
			if err != nil {
				return nil, err
			}
			c := &cuttableConn{Conn: conn}
			conns[i].Store(c)
			return c, nil
		}}})
	}
	node, err := onelease.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	site := node.Host().Destination()
	java := javai2p.Start(t, w.net, javai2p.Config{})
	for _, v := range []visitor{
		behindProxy(port, site.Base32()),
		behindSAM(t, w.net.Router(7), site),
		{"Java I2P", java[0].OpenVisitor(t, javai2p.VisitorOptions{}).HTTPClient(), site.Base32()},
	} {
		if _, err := v.awaitPage(t.Context()); err != nil {
			t.Fatalf("%s: %v", v.name, err)
		}
		for _, act := range []struct {
			name          string
			lose, restore func(*oneleaseRouter)
		}{
			{"hung", (*oneleaseRouter).hang, func(r *oneleaseRouter) { _ = r.Continue() }},
			{"cut off", func(r *oneleaseRouter) { conns[slices.Index(w.routers, r)].Load().cut.Store(true) }, func(*oneleaseRouter) {}},
		} {
			var pauses []time.Duration
			for range rounds {
				w.awaitTunnels(t.Context(), node)
				var lost *oneleaseRouter
				before := assembly.SiteOf(node).Status().Own
				pause, err := v.download(t.Context(), size, func() {
					lost = w.busiestRouter(before, assembly.SiteOf(node).Status().Own)
					act.lose(lost)
				})
				if err != nil || pause > maxPause {
					t.Fatalf("%s: router %s: pause = %v, error %v; want at most %v and nil", v.name, act.name, pause, err, maxPause)
				}
				pauses = append(pauses, pause.Round(time.Millisecond))
				time.Sleep(minOutage)
				act.restore(lost)
			}
			slices.Sort(pauses)
			t.Logf("%s: router %s: pauses %v", v.name, act.name, pauses)
		}
	}
}

// A cuttableConn is a connection that can be cut without either side noticing.
type cuttableConn struct {
	net.Conn
	cut atomic.Bool
}

func (c *cuttableConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.cut.Load() {
			return n, err
		}
	}
}

func (c *cuttableConn) Write(b []byte) (int, error) {
	if c.cut.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}
