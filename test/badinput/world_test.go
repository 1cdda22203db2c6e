package badinput

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/operator/demo/tally"
	"github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/test/testkit"
)

// A target is a node that serves two visitors on an embedded network while a test sends it bad
// input. It runs in virtual time.
type target struct {
	t       *testing.T
	network *simnet.Network
	keys    *i2p.Keys
	node    *onelease.Node
	control *memconn.Listener // connects the test's own frontends to the balancer
	tally   *tally.Tally
	log     textLog
}

// Limits on how much the live heap, and the memory obtained from the OS, may grow as a result of
// bad input.
const (
	maxHeapGrowth = 16 << 20
	maxSysGrowth  = 128 << 20
)

// whileServing runs test against a serving target. It checks that no visitor request is lost
// meanwhile and that nothing leaks.
func whileServing(t *testing.T, test func(v *target)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		v := &target{t: t, keys: testkit.Keys(t), control: memconn.Listen("balancer")}
		v.network = simnet.New(simnet.Config{Seed: 1, Logger: v.logger()})
		defer v.network.Close()
		defer v.start()()
		ctx, cancel := context.WithCancel(t.Context())
		var visitors sync.WaitGroup
		defer visitors.Wait()
		defer cancel()
		v.startVisitors(ctx, &visitors)
		v.until("the visitors receive replies", func() bool { return v.requests().Answered >= 20 })

		before := readMemStats()
		test(v)
		time.Sleep(5 * time.Second)
		cancel()
		visitors.Wait()
		time.Sleep(5 * time.Second)
		v.check(before)
	})
}

func (v *target) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(&v.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// start starts the node with two serving routers and a publisher, and serves its balancer on
// v.control as well.
func (v *target) start() (stop func()) {
	v.t.Helper()
	cfg := onelease.Config{Keys: v.keys, Dir: v.t.TempDir(), Service: echo.Service{}, Logger: v.logger()}
	for _, name := range []string{"a", "b", "publisher"} {
		r := v.network.NewRouter(simnet.RouterConfig{Name: name, Profile: simnet.I2PD245})
		cfg.Routers = append(cfg.Routers, onelease.Router{
			Name: name, Dial: r.DialI2CP, Member: name != "publisher", Publisher: name == "publisher",
		})
	}
	node, err := onelease.Start(cfg)
	if err != nil {
		v.t.Fatal(err)
	}
	v.node = node
	server := grpc.NewServer()
	assembly.SiteOf(node).Balancer().Register(server)
	var serving sync.WaitGroup
	serving.Go(func() { server.Serve(v.control) })
	return func() {
		server.Stop()
		serving.Wait()
		if err := assembly.IgnoreCuts(node.Close()); err != nil {
			v.t.Errorf("Close: %v", err)
		}
	}
}

// listedLeases returns the number of the two serving routers' leases in the netDB. Any other lease
// fails the test.
func (v *target) listedLeases() int {
	v.t.Helper()
	raw, ok := v.network.Lookup(v.keys.Destination.Hash())
	if !ok {
		return 0
	}
	ls, _, err := i2p.ParseLeaseSet2(raw)
	if err == nil {
		err = ls.Verify()
	}
	if err != nil {
		v.t.Fatalf("LeaseSet in the netDB: %v", err)
	}
	n := 0
	for _, name := range []string{"a", "b"} {
		for _, own := range assembly.SiteOf(v.node).Frontend(name).Status().Pool {
			for _, l := range ls.Leases {
				if l.SameTunnel(own) {
					n++
				}
			}
		}
	}
	if n < len(ls.Leases) {
		v.t.Errorf("netDB has %d leases, of which %d belong to serving routers; want all", len(ls.Leases), n)
	}
	return n
}

// check verifies the invariants that must hold after the bad input.
func (v *target) check(before runtime.MemStats) {
	v.t.Helper()
	after, q := readMemStats(), v.requests()
	heapGrowth, sysGrowth := int64(after.HeapAlloc)-int64(before.HeapAlloc), int64(after.Sys)-int64(before.Sys)
	v.t.Logf("requests: %+v; heap grew by %d KB, OS memory by %d KB", q, heapGrowth>>10, sysGrowth>>10)
	if q.Lost > 0 || q.Sent < 50 {
		v.t.Errorf("%d of %d requests lost, want 0 of at least 50", q.Lost, q.Sent)
	}
	if heapGrowth > maxHeapGrowth || sysGrowth > maxSysGrowth {
		v.t.Errorf("heap grew by %d bytes and OS memory by %d, want at most %d and %d", heapGrowth, sysGrowth, maxHeapGrowth, maxSysGrowth)
	}
	if n := v.listedLeases(); n != 6 {
		v.t.Errorf("netDB lists %d leases of serving routers, want 6", n)
	}
}

func readMemStats() runtime.MemStats {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return m
}

// until waits in virtual time until ok returns true.
func (v *target) until(what string, ok func() bool) {
	v.t.Helper()
	for began := time.Now(); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			v.t.Fatalf("timed out after 2 min waiting until %s", what)
		}
	}
}

// expect checks that text contains all of words.
func (v *target) expect(what, text string, words ...string) {
	v.t.Helper()
	for _, word := range words {
		if !strings.Contains(text, word) {
			v.t.Errorf("%s: got %.400q, want it to contain %q", what, text, word)
		}
	}
}

// dialBalancer connects one of the test's own frontends to the balancer.
func (v *target) dialBalancer(ctx context.Context, _ string) (net.Conn, error) {
	return v.control.Dial(ctx)
}

// A textLog is a concurrency-safe buffer for log output.
type textLog struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *textLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *textLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
