package javai2p

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/test/i2pd"
)

const (
	transportPort       = 20000
	i2cpPort            = 7654
	defaultReadyTimeout = 4 * time.Minute
)

// patience is how long a router may take to build its first tunnels, and twice as long at each
// further try. On a busy machine one sometimes fails to connect to all others in its first
// seconds, forgets them all, and looks into its netDb directory only at the next start.
const patience = 50 * time.Second

// A Config says what routers to start; the zero value is one that is no floodfill.
type Config struct {
	Routers      int           // 0: 1
	Addrs        []netip.Addr  // of the first routers; the others get one from i2pd.NewAddr
	Floodfill    bool          // they hold the netDB too
	Settings     string        // more lines of router.config, which win
	ReadyTimeout time.Duration // 0: 4 minutes
}

// A Network is what the routers join, such as an *i2pd.Network.
type Network interface {
	RouterInfos() ([][]byte, error)
}

// A Router is one process of Java I2P, or what is left of it: addresses, keys and files stay
// the same over Kill and Restart.
type Router struct {
	*i2pd.Process
	dir  string
	java java
	addr netip.AddrPort
	i2cp netip.AddrPort
}

// Start lets routers of Java I2P join a network of i2pd, and returns when each has inbound
// tunnels for its clients. They end with the test; when it has failed, their last warnings are
// logged.
func Start(tb testing.TB, net Network, cfg Config) []*Router {
	tb.Helper()
	i2pd.RequireThat(tb, func() error {
		_, err := findJava()
		return err
	})
	java, err := compiled()
	if err != nil {
		tb.Fatal(err)
	}
	infos, err := net.RouterInfos()
	if err != nil {
		tb.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(tb.Context(), cmp.Or(cfg.ReadyTimeout, defaultReadyTimeout))
	defer cancel()
	begin := time.Now()
	var routers []*Router
	var group errgroup.Group
	for i := range max(1, cfg.Routers) {
		r := newRouter(tb, java, i, cfg.addr(tb, i))
		if err := r.prepare(cfg, infos); err != nil {
			tb.Fatalf("prepare %s: %v", r, err)
		}
		tb.Cleanup(func() { r.end(tb) })
		routers = append(routers, r)
		group.Go(func() error { return r.Restart(ctx) })
	}
	if err := group.Wait(); err != nil {
		tb.Fatal(err)
	}
	tb.Logf("Java I2P %s: %d routers ready after %.1f s", java.version, len(routers), time.Since(begin).Seconds())
	return routers
}

func (c Config) addr(tb testing.TB, index int) netip.Addr {
	if index < len(c.Addrs) {
		return c.Addrs[index]
	}
	return i2pd.NewAddr(tb)
}

// newRouter gives a router its addresses: the I2CP server is on one of loopback, with the last
// bytes of the public one.
func newRouter(tb testing.TB, java java, index int, addr netip.Addr) *Router {
	dir := tb.TempDir()
	local := addr.As4()
	local[0] = 127
	return &Router{
		Process: i2pd.NewProcess("Java router "+strconv.Itoa(index), filepath.Join(dir, "java.out")),
		dir:     dir,
		java:    java,
		addr:    netip.AddrPortFrom(addr, transportPort),
		i2cp:    netip.AddrPortFrom(netip.AddrFrom4(local), i2cpPort),
	}
}

// Addr is where other routers reach this one (NTCP2 over TCP and SSU2 over UDP).
func (r *Router) Addr() netip.AddrPort { return r.addr }

// I2CPAddr is the host:port of the I2CP server.
func (r *Router) I2CPAddr() string { return r.i2cp.String() }

// Version is that of Java I2P, such as "2.7.0".
func (r *Router) Version() string { return r.java.version }

// Dir is its data directory, with netDb, and logs/log-0.txt.
func (r *Router) Dir() string { return r.dir }

// RouterInfo returns the latest RouterInfo that the router made of itself.
func (r *Router) RouterInfo() ([]byte, error) {
	info, err := os.ReadFile(filepath.Join(r.dir, "router.info"))
	if err != nil {
		return nil, fmt.Errorf("read the router.info of %s: %w", r, err)
	}
	return info, nil
}

// Restart kills the router if it runs, starts it again with the same keys, and returns when it
// has inbound tunnels for its clients.
func (r *Router) Restart(ctx context.Context) error {
	for limit := patience; ; limit *= 2 {
		r.Kill()
		if err := r.launch(); err != nil {
			return err
		}
		patient, cancel := context.WithTimeout(ctx, limit)
		err := r.Await(patient, "build tunnels", func() error { return r.probe(patient) })
		cancel()
		if err == nil || ctx.Err() != nil || r.Crash() != nil {
			return err
		}
	}
}

func (r *Router) launch() error {
	// By this file it would think that another router runs in this directory, and wait for that.
	if err := os.Remove(filepath.Join(r.dir, "router.ping")); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	options := []string{
		"-Djava.io.tmpdir=" + r.dir,
		"-Djava.nio.channels.spi.SelectorProvider=OwnAddress", "-Dtest.address=" + r.addr.Addr().String(),
	}
	for _, name := range []string{"base", "config", "router", "log", "app", "pid", "temp"} {
		options = append(options, "-Di2p.dir."+name+"="+r.dir)
	}
	cmd := r.java.command(options, "net.i2p.router.Router")
	cmd.Dir = r.dir
	return r.Launch(cmd)
}

func (r *Router) end(tb testing.TB) {
	if err := r.Crash(); err != nil {
		tb.Errorf("%s died by itself: %v", r, err)
	}
	r.Kill()
	if tb.Failed() {
		tb.Logf("%s (%s, pid %d), last words:\n%s", r, r.addr, r.Pid(), strings.Join(r.Log(20), "\n"))
	}
}

// Log returns the last lines of the router's log and of what it wrote to stderr, at most max of
// each.
func (r *Router) Log(max int) []string {
	lines, _ := i2pd.Tail(filepath.Join(r.dir, "logs", "log-0.txt"), max) // missing if it never ran
	return append(lines, r.LastWords(max)...)
}
