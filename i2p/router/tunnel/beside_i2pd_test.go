package tunnel_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/i2pd"
)

// A routerProcess is a router in its own process, through which others build tunnels.
type routerProcess struct {
	name    string
	view    *observer
	command *exec.Cmd
	info    func() *i2p.RouterInfo // returns nil until the router has a RouterInfo
}

// TestSoakBesideI2PD compares an Onelease router with the newest i2pd by giving them the same work,
// one after the other, among identical peers. The figures are meaningful only on a quiet machine,
// so the test logs the machine's load.
func TestSoakBesideI2PD(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") != "1" {
		t.Skip("measures for minutes: set ONELEASE_SOAK=1 to run it")
	}
	binary := i2pd.BinaryOf(t, i2pd.Newest)
	load, _ := os.ReadFile("/proc/loadavg")
	t.Logf("load of the machine: %s", load)
	for range 2 {
		for _, s := range []*routerProcess{ourProcess(t), stockProcess(t, binary)} {
			s.measure(t)
		}
	}
}

func stockProcess(t *testing.T, binary string) *routerProcess {
	v := startWitnesses(t)
	dir := stockDir(t, v, 1_000_000)
	return &routerProcess{name: "i2pd", view: v, command: stockCommand(binary, dir), info: func() *i2p.RouterInfo {
		b, err := os.ReadFile(filepath.Join(dir, "router.info"))
		if err != nil {
			return nil
		}
		ri, _ := i2p.ParseRouterInfo(b)
		return ri
	}}
}

// The Onelease router runs in a copy of the test binary, configured by these environment variables.
const envDir, envAddress = "ONELEASE_CHILD_DIR", "ONELEASE_CHILD_ADDRESS"

func processConfig(dir, address string) router.Config {
	return router.Config{
		Dir: dir, Addresses: []netip.AddrPort{netip.MustParseAddrPort(address)}, Bandwidth: 1_000_000 << 10, Share: 100,
		Network: &router.Network{ID: 99, Routers: []string{filepath.Join(dir, "netDb")}}, Log: slog.New(slog.DiscardHandler),
	}
}

func ourProcess(t *testing.T) *routerProcess {
	v := startWitnesses(t)
	dir, address := stockDir(t, v, 0), netip.AddrPortFrom(i2pd.NewAddr(t), 20000).String()
	info, err := router.Describe(processConfig(dir, address))
	if err != nil {
		t.Fatal(err)
	}
	command := exec.Command("/proc/self/exe", "-test.run=^TestRouterProcess$")
	command.Env = append(os.Environ(), envDir+"="+dir, envAddress+"="+address)
	return &routerProcess{name: "ours", view: v, command: command, info: func() *i2p.RouterInfo { return info }}
}

// TestRouterProcess is not a real test. It runs a router in a child process until it is killed.
func TestRouterProcess(t *testing.T) {
	dir := os.Getenv(envDir)
	if dir == "" {
		return // runs only as a child of TestSoakBesideI2PD
	}
	r, err := router.Start(t.Context(), processConfig(dir, os.Getenv(envAddress)))
	if err != nil {
		t.Fatal(err)
	}
	r.NewPool(tunnel.PoolConfig{Inbound: 3, Outbound: 3})
	select {}
}

// usage returns the process's CPU time so far, and its resident memory.
func (s *routerProcess) usage() (busy time.Duration, megabytes float64) {
	memory, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", s.command.Process.Pid))
	if fields := strings.Fields(string(memory)); len(fields) > 1 {
		pages, _ := strconv.Atoi(fields[1])
		megabytes = float64(pages*os.Getpagesize()) / 1e6
	}
	return i2pd.ProcessorTime(s.command.Process.Pid), megabytes
}

func (s *routerProcess) measure(t *testing.T) {
	s.view.runs = []*run{{lifetimes: map[i2np.Type]time.Duration{}, sizes: map[i2np.Type]map[int]bool{}, requests: map[int]bool{}}}
	s.command.Stdout, s.command.Stderr = io.Discard, io.Discard
	start := time.Now()
	if err := s.command.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.command.Process.Kill(); _ = s.command.Wait() }()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for s.view.lifetime(i2np.TypeTunnelData) == 0 {
		select {
		case <-s.view.changed:
		case <-ctx.Done():
			t.Fatalf("%s: timed out waiting for the first tunnel message", s.name)
		}
	}
	ready := time.Since(start)

	driver, end := s.view.witnesses[0], s.view.witnesses[1]
	_ = driver.db.Add(s.info()) // it may already be known
	hop := func(ri *i2p.RouterInfo) tunnel.Hop {
		key, _ := ri.Identity.EncryptionKey()
		return tunnel.Hop{Router: ri.Hash(), Key: key}
	}
	oneHop := []tunnel.Hop{hop(s.view.infos[2])}
	hops := []tunnel.Hop{hop(s.info()), hop(s.view.infos[1])}
	driver.tunnels.NewPool(tunnel.PoolConfig{Exploratory: true, Inbound: 1, Outbound: 1, InboundHops: oneHop, OutboundHops: oneHop})
	pool := driver.tunnels.NewPool(tunnel.PoolConfig{Inbound: 1, Outbound: 1, InboundHops: oneHop, OutboundHops: hops})
	for pool.Outbound(0) == nil {
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			t.Fatalf("timed out building a tunnel through %s", s.name)
		}
	}
	rate, cost := s.load(t, pool.Outbound(0), end.Hash())
	_, idle := s.usage()
	memory := []string{fmt.Sprintf("%.0f", idle)}
	built := 0
	for _, want := range []int{100, 1000} {
		built += buildMany(ctx, pool, hops, want-built)
		_, now := s.usage()
		memory = append(memory, fmt.Sprintf("%.0f with %d", now, built))
	}
	t.Logf("%-5s first tunnel message %v after start; %.1f MB/s through one tunnel, %v of CPU time per MB; memory in MB: %s",
		s.name, ready.Round(10*time.Millisecond), rate, cost, strings.Join(memory, ", "))
}

// lifetime returns the lifetime of messages of a type, or 0 if none was seen.
func (v *observer) lifetime(kind i2np.Type) time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.runs[0].lifetimes[kind]
}

// load sends through a tunnel as fast as messages arrive at its end, and returns the rate in MB/s
// and the CPU time per MB.
func (s *routerProcess) load(t *testing.T, out *tunnel.Outbound, to i2p.Hash) (megabytes float64, cost time.Duration) {
	const size, window, total = 10_000, 6, 2000
	busy, _ := s.usage()
	start := time.Now()
	inFlight, received := 0, 0
	for sent := 0; sent < total || inFlight > 0; {
		for ; inFlight < window && sent < total; sent++ {
			if out.SendToRouter(to, i2np.New(i2np.TypeData, make([]byte, size))) != nil {
				inFlight = window // the router is not keeping up, so wait
				break
			}
			inFlight++
		}
		select {
		case <-s.view.data:
			received++
			inFlight--
		case <-time.After(time.Second):
			inFlight = 0 // count them as lost
		}
	}
	took := time.Since(start)
	after, _ := s.usage()
	if received < total {
		t.Logf("%s: %d of %d messages arrived", s.name, received, total)
	}
	mb := float64(received*size) / 1e6
	return mb / took.Seconds(), time.Duration(float64(after-busy) / mb).Round(10 * time.Microsecond)
}

// buildMany tries to build n more tunnels, and returns how many succeeded.
func buildMany(ctx context.Context, pool *tunnel.Pool, hops []tunnel.Hop, n int) (built int) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	slots := make(chan struct{}, 10)
	for range n {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			if _, _, err := pool.Build(ctx, hops, false); err == nil {
				mu.Lock()
				defer mu.Unlock()
				built++
			}
		})
	}
	wg.Wait()
	return built
}
