package oneleaserouters

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
)

// transfer is the size of downloads and uploads, in bytes.
const transfer = 20_000_000

// maxPause is the longest pause that i2pd's own timers can cause when the router that
// served its user is lost. i2pd retransmits the first packet of a stream after 9 s. Version 2.45
// does the same for any packet that it has already retransmitted twice, which can recur on a busy
// machine. Java I2P exceeds it in rare uploads; see "Failover of uploads" in i2p/streaming/DESIGN.md.
const maxPause = 30 * time.Second

// TestVisits checks that visitors behind the oldest and the newest i2pd continue within about a
// second when the router that serves them is killed with SIGKILL: during a download, during an
// upload, and between two pages.
func TestVisits(t *testing.T) {
	for _, version := range []string{i2pd.Oldest, i2pd.Newest} {
		t.Run(version, func(t *testing.T) {
			const port = "4444"
			w := newWorld(t, i2pd.Config{Version: version, Routers: 8, Floodfills: 5, Args: map[int][]string{6: httpProxy(port)}})
			node := w.startSite(filepath.Join(t.TempDir(), "site"), 2, handler)
			site := node.Host().Destination()
			w.checkVisitFailover(node, behindProxy(port, site.Base32()))
			w.checkVisitFailover(node, behindSAM(t, w.net.Router(7), site))
			server, err := w.net.Router(7).OpenStreams(t.Context(), i2pd.StreamOptions{})
			if err != nil {
				t.Fatal(err)
			}
			defer server.Close()
			ln, err := server.Listen(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			go echoAll(ln)
			w.checkOutboundDial(node, server.Destination())
			w.changeKeys(server.Destination())
		})
	}
}

// TestJavaVisits is like TestVisits for Java I2P. A Visitor behaves like its HTTP proxy.
func TestJavaVisits(t *testing.T) {
	w := newWorld(t, i2pd.Config{Version: i2pd.Newest, Routers: 8, Floodfills: 5})
	node := w.startSite(filepath.Join(t.TempDir(), "site"), 2, handler)
	java := javai2p.Start(t, w.net, javai2p.Config{})
	client := java[0].OpenVisitor(t, javai2p.VisitorOptions{})
	w.checkVisitFailover(node, visitor{"Java I2P", client.HTTPClient(), node.Host().Destination().Base32()})
	server := java[0].OpenVisitor(t, javai2p.VisitorOptions{Published: true}).Destination()
	w.checkOutboundDial(node, server)
	w.changeKeys(server)
}

// soakOnly skips a test that takes minutes or an hour, unless ONELEASE_SOAK=1 is set.
func soakOnly(t *testing.T) {
	t.Helper()
	if os.Getenv("ONELEASE_SOAK") != "1" {
		t.Skip("takes minutes or more: set ONELEASE_SOAK=1 to run it")
	}
}

// soakRounds returns long in a soak run, and 1 otherwise.
func soakRounds(long int) int {
	if os.Getenv("ONELEASE_SOAK") == "1" {
		return long
	}
	return 1
}

// checkVisitFailover makes a visitor download, upload and request a page, and each time kills the
// router that serves it. In a second download it hangs that router instead.
func (w *testNetwork) checkVisitFailover(node *onelease.Node, v visitor) {
	w.t.Helper()
	rounds := soakRounds(10)
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Duration(rounds)*6*time.Minute) // 20 MB to Java I2P can take 100 s
	defer cancel()
	first, err := v.awaitPage(ctx)
	if err != nil {
		w.t.Fatalf("%s: the first page: %v", v.name, err)
	}
	w.t.Logf("%s: the first page after %v", v.name, first.Round(time.Millisecond))
	download := func(atMidpoint func()) (time.Duration, error) { return v.download(ctx, transfer, atMidpoint) }
	for _, act := range []struct {
		name string
		lose func(*oneleaseRouter)
		do   func(atMidpoint func()) (time.Duration, error)
	}{
		{"download, with its router killed", (*oneleaseRouter).Kill, download},
		{"download, with its router hung", (*oneleaseRouter).hang, download},
		{"upload, with its router killed", (*oneleaseRouter).Kill, func(atMidpoint func()) (time.Duration, error) { return v.upload(ctx, transfer, atMidpoint) }},
		{"page, with its router killed", (*oneleaseRouter).Kill, func(atMidpoint func()) (time.Duration, error) {
			if err := v.fetchPageOnce(ctx); err != nil {
				return 0, err
			}
			atMidpoint()
			return v.awaitPage(ctx)
		}},
	} {
		var pauses []time.Duration
		for range rounds {
			var lost *oneleaseRouter
			before := assembly.SiteOf(node).Status().Own
			pause, err := act.do(func() {
				lost = w.busiestRouter(before, assembly.SiteOf(node).Status().Own)
				act.lose(lost)
			})
			if err != nil || pause > maxPause {
				w.logTraffic(node)
				w.t.Fatalf("%s: %s: pause = %v, error %v; want at most %v and nil", v.name, act.name, pause, err, maxPause)
			}
			pauses = append(pauses, pause)
			lost.Kill()
			lost.launch()
			lost.awaitReady()
			w.awaitTunnels(ctx, node)
		}
		slices.Sort(pauses)
		w.t.Logf("%s: %s: longest pause %v, median of %d runs %v", v.name, act.name,
			pauses[rounds-1].Round(time.Millisecond), rounds, pauses[(rounds-1)/2].Round(time.Millisecond))
	}
}

// checkOutboundDial connects from the Destination to an echo server behind a stock router, and
// exchanges 1 MB with it.
func (w *testNetwork) checkOutboundDial(node *onelease.Node, server string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Minute)
	defer cancel()
	destination, err := i2p.ParseDestinationBase64(server)
	if err != nil {
		w.t.Fatal(err)
	}
	if err := w.net.AwaitLeaseSet(ctx, destination.Hash()); err != nil {
		w.t.Fatal(err)
	}
	conn, err := node.Host().DialContext(ctx, "i2p", server)
	if err != nil {
		w.t.Fatal(err)
	}
	defer conn.Close()
	if err := checkEcho(conn, 1_000_000); err != nil {
		w.t.Errorf("echo from a server behind a stock router: %v", err)
	}
}

// hang freezes the process. Its sockets stay open, but it does not respond.
func (r *oneleaseRouter) hang() {
	if err := r.Stop(); err != nil {
		r.world.t.Error(err)
	}
}

// busiestRouter returns the router that carried the most traffic between two status snapshots.
func (w *testNetwork) busiestRouter(before, after *assembly.OwnStatus) *oneleaseRouter {
	busiest, maxBytes := 0, uint64(0)
	for i, r := range after.Routers {
		if carried := r.Traffic.BytesOut + r.Traffic.BytesIn - before.Routers[i].Traffic.BytesOut - before.Routers[i].Traffic.BytesIn; carried > maxBytes {
			busiest, maxBytes = i, carried
		}
	}
	return w.routers[busiest]
}

// logTraffic logs what distinguishes a dead lease from unreadable messages.
func (w *testNetwork) logTraffic(node *onelease.Node) {
	status := assembly.SiteOf(node).Status().Own
	w.t.Logf("dropped messages: %v", status.Drops)
	for _, r := range status.Routers {
		w.t.Logf("router %s: %d messages in, %d out, %d leases", r.Name, r.Traffic.MessagesIn, r.Traffic.MessagesOut, len(r.Leases))
	}
}

// awaitTunnels waits until every router has tunnels for the site.
func (w *testNetwork) awaitTunnels(ctx context.Context, node *onelease.Node) {
	w.t.Helper()
	for {
		missing := ""
		for _, r := range assembly.SiteOf(node).Status().Own.Routers {
			if !r.Serving {
				missing += fmt.Sprintf(" %s (%v)", r.Name, r.Err)
			}
		}
		if missing == "" {
			return
		}
		select {
		case <-ctx.Done():
			w.t.Fatal("routers without tunnels:" + missing)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// TestSoakKeys checks that a stream keeps working while its session changes keys 25 times.
func TestSoakKeys(t *testing.T) {
	soakOnly(t)
	const (
		port = "4444"
		// exchange is the number of messages after which i2pd requests new keys. message is the
		// maximum size of a message.
		exchange = 8192
		message  = 1800
		size     = 25 * exchange * message
	)
	w := newWorld(t, i2pd.Config{Version: i2pd.Newest, Routers: 8, Floodfills: 5, Args: map[int][]string{6: httpProxy(port)}})
	node := w.startSite(filepath.Join(t.TempDir(), "site"), 2, handler)
	v := behindProxy(port, node.Host().Destination().Base32())
	if _, err := v.awaitPage(t.Context()); err != nil {
		t.Fatal(err)
	}
	for name, transfer := range map[string]func(context.Context, int, func()) (time.Duration, error){"download": v.download, "upload": v.upload} {
		began := time.Now()
		pause, err := transfer(t.Context(), size, nil)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		t.Logf("%s of %d MB in %v, longest pause %v", name, size/1_000_000, time.Since(began).Round(time.Second), pause)
	}
}
