package stock

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// TestStockRouters checks two assumptions about stock routers: that a frontend can detect how its
// router interprets i2cp.dontPublishLeaseSet, and how multihoming behaves without Onelease. Both
// subtests run concurrently on one network, since they mostly wait.
func TestStockRouters(t *testing.T) {
	i2pd.Require(t)
	t.Parallel() // this test mostly waits
	routers := i2pd.Start(t, i2pd.Config{Routers: 12, Killable: []int{secondRouter}})
	t.Run("dontPublish", func(t *testing.T) {
		t.Parallel()
		checkQuirk(t, routers)
	})
	t.Run("upstream SAM", func(t *testing.T) {
		t.Parallel()
		checkUpstream(t, routers)
	})
}

// The routers of checkQuirk, by their index in the network.
const (
	configuredRouter = 10
	autoRouter       = 11
)

// quirkOf returns how the given version of i2pd interprets i2cp.dontPublishLeaseSet.
func quirkOf(version string) frontend.Quirk {
	if i2pd.InvertsDontPublish(version) {
		return frontend.Inverted
	}
	return frontend.Normal
}

// probeOptions configures throwaway sessions that 2.45.1 publishes immediately. With an outbound
// hop, its first attempt may fail, and each lookup that comes too early costs 40 s. (These options
// are unsafe on the real network, because floodfills can see which router makes a request.)
var probeOptions = i2p.Mapping{"inbound.length": "1", "outbound.length": "0"}

// checkQuirk makes one frontend detect how its router interprets the option, and makes a balancer
// probe another frontend, which is configured explicitly. Both results must match the known
// behaviour of this version. The probe must also find the Destination, which is in the netDB only
// if the frontend interprets the option as its router does.
func checkQuirk(t *testing.T, routers *i2pd.Network) {
	want, keys := quirkOf(routers.Version), testkit.Keys(t)
	leader, control := startBalancer(t, keys)
	began := time.Now()
	auto := startFrontend(t, frontend.Config{
		Name: "auto", Member: true, DontPublish: frontend.Auto, ProbeOptions: probeOptions, Control: control,
		Router: frontend.RouterConfig{Addr: routers.Router(autoRouter).I2CPAddr()},
	})
	startFrontend(t, frontend.Config{
		Name: "configured", Member: true, Publisher: true, DontPublish: want, ProbeOptions: probeOptions, Control: control,
		Router: frontend.RouterConfig{Addr: routers.Router(configuredRouter).I2CPAddr()},
	})
	var status frontend.Status
	testkit.Within(t, 2*time.Minute, "the self-test to finish", func() bool {
		status = auto.Status()
		return status.Quirk != frontend.Auto
	})
	t.Logf("i2pd %s interprets i2cp.dontPublishLeaseSet as %q, detected in %.1f s", routers.Version, status.Quirk, time.Since(began).Seconds())
	if status.Quirk != want || !status.QuirkProbed {
		t.Errorf("Quirk = %q, QuirkProbed = %v; want %q, true", status.Quirk, status.QuirkProbed, want)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := routers.AwaitLeaseSet(ctx, keys.Destination.Hash()); err != nil {
		t.Fatal(err)
	}
	began = time.Now()
	reply, err := leader.Probe(t.Context(), "configured")
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("the probe took %.1f s: %v", time.Since(began).Seconds(), reply)
	if reply.GetDontPublishInverted() != (want == frontend.Inverted) || !reply.GetDestinationFound() {
		t.Errorf("probe: inverted = %v, Destination found = %v; want %v, true", reply.GetDontPublishInverted(), reply.GetDestinationFound(), want == frontend.Inverted)
	}
}

// startBalancer starts a single-node cluster that runs until the test ends, and returns its
// balancer and the configuration for connecting to it.
func startBalancer(t *testing.T, keys *i2p.Keys) (*balancer.Balancer, frontend.ControlConfig) {
	t.Helper()
	store, err := raftstate.Open(raftstate.Config{ID: "local", Dir: t.TempDir(), Logger: errorLogger(t)})
	if err != nil {
		t.Fatal(err)
	}
	b, err := balancer.New(balancer.Config{
		Keys: keys, Store: store, Policy: balancer.Policy{Tunnels: 3, Hops: 1}, Expect: 1, Logger: errorLogger(t),
	})
	if err != nil {
		t.Fatal(err)
	}
	listener, server := memconn.Listen("balancer"), grpc.NewServer()
	b.Register(server)
	ctx, cancel := context.WithCancel(context.Background())
	var parts sync.WaitGroup
	parts.Go(func() { _ = server.Serve(listener) })
	parts.Go(func() { _ = b.Run(ctx) })
	t.Cleanup(func() {
		server.Stop()
		cancel()
		parts.Wait()
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.Dial(ctx) }
	return b, frontend.ControlConfig{Balancers: []string{"local"}, Dial: dial}
}

// startFrontend runs a frontend until the test ends.
func startFrontend(t *testing.T, cfg frontend.Config) *frontend.Frontend {
	t.Helper()
	cfg.Logger = errorLogger(t)
	f, err := frontend.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("frontend %s: %v", cfg.Name, err)
		}
	})
	return f
}

// errorLogger returns a logger for errors only, because many attempts fail until the routers are
// ready.
func errorLogger(tb testing.TB) *slog.Logger {
	return slog.New(slog.NewTextHandler(tb.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
}
