package sambridge

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/linktest"
)

// A session on Onelease routers shares its connections, so it needs far less memory than one on
// stock routers. The budget allows for the race detector's larger stacks.
const (
	ownSessionBudget = 112 << 10
	ownGoroutines    = 8
)

// TestOwnCapacity holds sessions on Onelease routers outside the bridge's process, and checks the
// memory that each uses.
func TestOwnCapacity(t *testing.T) {
	switches.SkipUnlessLong(t)
	sessions, limit := 40, 4*time.Minute // with fewer, the runtime's own stack caches dominate
	if soaking() {
		sessions, limit = 1000, 20*time.Minute
	}
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	w := &bridgeFixture{t: t}
	text, err := json.Marshal(processConfig{Own: oneleaseRouters(ctx, t, "a", "b")})
	if err != nil {
		t.Fatal(err)
	}
	w.startProcess(string(text))
	w.openAll(ctx, 1)[0].Close()
	empty := w.memory()
	began := time.Now()
	held := w.openAll(ctx, sessions)
	// On a busy machine some sessions are still publishing, which briefly uses more memory.
	each := w.awaitMemory(time.Minute, func(m memorySnapshot) bool {
		m = m.since(empty)
		return m.Goroutines <= ownGoroutines*sessions && m.total() <= ownSessionBudget*int64(sessions)
	}).since(empty)
	t.Logf("%d sessions in %.1f s; each: %s", sessions, time.Since(began).Seconds(), each.formatPer(sessions))
	checkEach(t, "session on Onelease routers", each, sessions, ownSessionBudget)
	if each.Goroutines > ownGoroutines*sessions {
		t.Errorf("%d sessions use %d goroutines, want at most ownGoroutines each: %s", sessions, each.Goroutines, formatLargest(each.StartedBy, 1, "%s %.0f"))
	}
	exchangeLine(ctx, t, held[0], held[1], held[1].Destination())
}

// TestPrivateSession hosts a private site through the bridge's socket. A session with the client's key
// reaches it by its b33 address, and one with another key does not.
func TestPrivateSession(t *testing.T) {
	switches.SkipUnlessLong(t)
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	w := &bridgeFixture{t: t}
	w.startProcess(string(testkit.Must(json.Marshal(processConfig{Own: oneleaseRouters(ctx, t, "a")}))))
	open := func(options ...string) *samclient.Streams {
		session := testkit.Must(samclient.OpenStreams(ctx, w.addrs.SAM, samclient.Options{Params: options}))
		t.Cleanup(func() { session.Close() })
		return session
	}
	key := blind.NewKey().Base64()
	site := open("i2cp.leaseSetType=5", "i2cp.leaseSetAuthType=2", "i2cp.leaseSetClient.psk.0=alice:"+key)
	destination := testkit.Must(i2p.ParseDestinationBase64(site.Destination()))
	address := testkit.Must(blind.AddressOf(destination, true)).String()
	exchangeLine(ctx, t, open("i2cp.leaseSetPrivKey="+key), site, address)

	stranger := open("i2cp.leaseSetPrivKey=" + blind.NewKey().Base64())
	for _, name := range []string{address, destination.Base32()} {
		if err := stranger.Lookup(ctx, name); err == nil || ctx.Err() != nil {
			t.Errorf("a stranger's lookup of %s = %v, want a refusal", name, err)
		}
	}
}

// oneleaseRouters starts routers on a private network and returns their access files, keyed by router
// name.
func oneleaseRouters(ctx context.Context, t *testing.T, names ...string) map[string]string {
	t.Helper()
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { network.Close() })
	files := map[string]string{}
	for _, name := range names {
		files[name], _ = linktest.Serve(ctx, t, network, name)
	}
	return files
}

// exchangeLine dials one session from the other, by the given address, and echoes a line.
func exchangeLine(ctx context.Context, t *testing.T, from, to *samclient.Streams, address string) {
	t.Helper()
	ln, err := to.Listen(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		b := make([]byte, 100)
		if n, err := conn.Read(b); err == nil {
			_, _ = conn.Write(b[:n])
		}
	}()
	conn, err := from.Dial(ctx, address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := checkEcho(conn, time.Minute); err != nil {
		t.Error(err)
	}
}
