package node_test

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/operator/demo/tally"
	"github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// The routers of most tests: two serving routers and a publisher.
const (
	memberA = "a"
	memberB = "b"
	publish = "publisher"
)

// soak reports whether to run the long versions of tests, including redundant variations.
func soak() bool { return os.Getenv("ONELEASE_SOAK") != "" }

// A testNetwork is an embedded network with routers and visitors in one synctest bubble. It
// outlives the nodes that a test starts on it.
type testNetwork struct {
	t       *testing.T
	network *simnet.Network
	keys    *i2p.Keys
	profile simnet.Profile
	node    *onelease.Node // most recently started
	site    *assembly.Site // that of node, or of startSpec
	log     logBuffer      // must not name any visitor above debug level
	level   slog.Level     // log level

	published []byte // the netDB's LeaseSet at the last lookup
	verified  *i2p.LeaseSet2

	remotes  []*simnet.Remote
	ctx      context.Context // canceled when the test finishes
	visitors sync.WaitGroup

	mu    sync.Mutex
	tally *tally.Tally // nil until requests start
}

// inWorld runs test in a synctest bubble, which fails if any goroutine is left behind.
func inWorld(t *testing.T, cfg simnet.Config, profile simnet.Profile, test func(w *testNetwork)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		w := &testNetwork{t: t, keys: keys, profile: profile}
		cfg.Logger = slog.New(slog.DiscardHandler)
		w.network = simnet.New(cfg)
		defer w.network.Close()
		ctx, cancel := context.WithCancel(t.Context())
		w.ctx = ctx
		defer w.visitors.Wait()
		defer cancel()
		for _, name := range []string{memberA, memberB, publish} {
			w.network.NewRouter(simnet.RouterConfig{Name: name, Profile: profile})
		}
		test(w)
		for _, r := range w.remotes {
			w.log.KeepsQuiet(t, r.Destination())
		}
	})
}

// logger returns the logger shared by all parts.
func (w *testNetwork) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(&w.log, &slog.HandlerOptions{Level: w.level}))
}

// config returns the configuration that a user would write for the world's routers.
func (w *testNetwork) config() onelease.Config {
	return onelease.Config{
		Keys: w.keys,
		Dir:  w.t.TempDir(),
		Routers: []onelease.Router{
			{Name: memberA, Dial: w.network.Router(memberA).DialI2CP, Member: true},
			{Name: memberB, Dial: w.network.Router(memberB).DialI2CP, Member: true},
			{Name: publish, Dial: w.network.Router(publish).DialI2CP, Publisher: true},
		},
		Service: echo.Service{},
		Logger:  w.logger(),
	}
}

// start starts a node. stop closes it and checks that nothing had failed before.
func (w *testNetwork) start(cfg onelease.Config) (stop func()) {
	w.t.Helper()
	node, err := onelease.Start(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	w.node = node
	w.site = assembly.SiteOf(node)
	return sync.OnceFunc(func() {
		if err := assembly.IgnoreCuts(node.Close()); err != nil {
			w.t.Errorf("Close: %v", err)
		}
	})
}

// startSpec is like start, for a site that a Config cannot describe.
func (w *testNetwork) startSpec(cfg onelease.Config, change func(*assembly.Spec)) (stop func()) {
	w.t.Helper()
	spec := testkit.Must(assembly.SpecOf(&cfg))
	change(&spec)
	site := testkit.Must(assembly.Start(spec))
	w.node = nil
	w.site = site
	return sync.OnceFunc(func() {
		if err := site.Close(); err != nil {
			w.t.Errorf("Close: %v", err)
		}
	})
}

// until waits in virtual time until ok returns true, and returns how long that took.
func (w *testNetwork) until(limit time.Duration, what string, ok func() bool) time.Duration {
	w.t.Helper()
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		if ok() {
			return time.Since(began)
		}
		if time.Since(began) > limit {
			w.t.Fatalf("timed out after %v waiting until %s\n%s", limit, what, w.log.tail())
		}
	}
}

// leaseSet returns the LeaseSet in the netDB, or nil. It must be valid, because a floodfill
// accepted it.
func (w *testNetwork) leaseSet() *i2p.LeaseSet2 {
	w.t.Helper()
	raw, ok := w.network.Lookup(w.keys.Destination.Hash())
	if !ok {
		return nil
	}
	if w.verified != nil && bytes.Equal(raw, w.published) {
		return w.verified // cached, because until polls twenty times a second
	}
	ls, _, err := i2p.ParseLeaseSet2(raw)
	if err == nil {
		err = ls.Verify()
	}
	if err != nil {
		w.t.Fatalf("invalid LeaseSet %x in the netDB: %v", raw, err)
	}
	w.published, w.verified = raw, ls
	return ls
}

// listedTunnels returns how many of the router's current tunnels the netDB's LeaseSet lists.
func (w *testNetwork) listedTunnels(router string) int {
	n := 0
	if ls := w.leaseSet(); ls != nil {
		for _, own := range w.site.Frontend(router).Status().Pool {
			if listsLease(ls, own) {
				n++
			}
		}
	}
	return n
}

func listsLease(ls *i2p.LeaseSet2, lease i2p.Lease) bool {
	for _, l := range ls.Leases {
		if l.SameTunnel(lease) {
			return true
		}
	}
	return false
}

// untilPublished waits until the netDB lists all tunnels of the given serving routers.
func (w *testNetwork) untilPublished(members ...string) {
	w.t.Helper()
	took := w.until(2*time.Minute, "all tunnels are in the netDB", func() bool {
		for _, m := range members {
			if w.listedTunnels(m) < 3 {
				return false
			}
		}
		return true
	})
	w.t.Logf("%s: in the netDB after %.1f s", members, took.Seconds())
}

// dialRefused simulates a router that is not running. hangs simulates one behind a firewall.
func dialRefused(context.Context) (net.Conn, error) { return nil, syscall.ECONNREFUSED }

func dialHanging(ctx context.Context) (net.Conn, error) {
	<-ctx.Done()
	return nil, context.Cause(ctx)
}

// A logBuffer keeps the log for when a test fails.
type logBuffer struct{ logtest.Buffer }

// tail returns the end of the log.
func (l *logBuffer) tail() string {
	text := l.String()
	return text[max(0, len(text)-4000):]
}
