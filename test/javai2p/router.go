package javai2p

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit/infofile"
	"github.com/onelease/onelease/test/testkit/logtest"
)

const (
	transportPort       = 20000
	i2cpPort            = 7654
	defaultReadyTimeout = 4 * time.Minute
)

// firstTunnelTimeout is how long a router may take to build its first tunnels. It doubles with each
// restart. On a busy machine a router sometimes fails to connect to any peer in its first seconds,
// forgets them all, and reads its netDb directory again only at the next start.
const firstTunnelTimeout = 50 * time.Second

// A Config describes the routers to start. The zero value means one router that is not a floodfill.
type Config struct {
	Routers      int           // default 1
	Addrs        []netip.Addr  // addresses of the first routers; the others get one from i2pd.NewAddr
	Hosts        []Namespace   // where the first routers and their Visitors run; the others run in the test's namespace
	Floodfill    bool          // whether the routers are floodfills
	Throttles    bool          // limits builds per neighbour and checks addresses, as in the public network
	Settings     string        // extra lines for router.config, which override the defaults
	Log          string        // extra lines for logger.config
	Dir          string        // keeps the routers' files, in java0, java1 and so on; by default they are temporary
	ReadyTimeout time.Duration // default 4 minutes
}

// A Network is a network that the routers can join, such as an *i2pd.Network.
type Network interface {
	RouterInfos() ([][]byte, error)
}

// A Namespace is a network namespace.
type Namespace interface {
	// Do calls f in the namespace, so that the sockets and processes that f creates belong to it.
	Do(f func() error) error
}

// ownNamespace is the test's own namespace.
type ownNamespace struct{}

func (ownNamespace) Do(f func() error) error { return f() }

// dial connects from a host to a numeric TCP address.
func dial(ctx context.Context, from Namespace, addr string) (conn net.Conn, err error) {
	err = from.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
		return err
	})
	return conn, err
}

// A Router is one Java I2P router. Its addresses, keys and files stay the same across Kill and
// Restart.
type Router struct {
	*i2pd.Process
	host Namespace
	dir  string
	java javaInstallation
	addr netip.AddrPort
	i2cp netip.AddrPort
}

// Start adds Java I2P routers to a network of i2pd routers, and returns when each has inbound
// tunnels for its clients. The routers are killed when the test ends, and their last warnings are
// logged if it has failed.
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
		r := newRouter(java, i, cfg.addr(tb, i), cfg.dir(tb, i))
		if i < len(cfg.Hosts) {
			r.host = cfg.Hosts[i]
		}
		if err := r.prepare(cfg, infos); err != nil {
			tb.Fatalf("prepare %s: %v", r, err)
		}
		tb.Cleanup(func() { r.shutdown(tb) })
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

func (c Config) dir(tb testing.TB, index int) string {
	if c.Dir == "" {
		return tb.TempDir()
	}
	return filepath.Join(c.Dir, "java"+strconv.Itoa(index))
}

// newRouter assigns a router its addresses. The I2CP server listens on a loopback address that
// shares its last three bytes with the public address. The transport port depends on the address
// too, because Java I2P assumes that routers with the same port have one operator.
func newRouter(java javaInstallation, index int, addr netip.Addr, dir string) *Router {
	local := addr.As4()
	local[0] = 127
	return &Router{
		Process: i2pd.NewProcess("Java router "+strconv.Itoa(index), filepath.Join(dir, "java.out")),
		host:    ownNamespace{},
		dir:     dir,
		java:    java,
		addr:    netip.AddrPortFrom(addr, transportPort+uint16(local[3])),
		i2cp:    netip.AddrPortFrom(netip.AddrFrom4(local), i2cpPort),
	}
}

// Addr returns the address at which other routers reach this one (NTCP2 over TCP and SSU2 over
// UDP).
func (r *Router) Addr() netip.AddrPort { return r.addr }

// I2CPAddr returns the host:port of the I2CP server.
func (r *Router) I2CPAddr() string { return r.i2cp.String() }

// Version returns the Java I2P version, such as "2.7.0".
func (r *Router) Version() string { return r.java.version }

// Dir returns the router's data directory, which contains netDb and logs/log-0.txt.
func (r *Router) Dir() string { return r.dir }

// RouterInfo returns the router's own latest RouterInfo.
func (r *Router) RouterInfo() ([]byte, error) {
	info, err := infofile.Read(filepath.Join(r.dir, "router.info"))
	if err != nil {
		return nil, fmt.Errorf("read the router.info of %s: %w", r, err)
	}
	return info, nil
}

// Restart kills the router if it is running, starts it again with the same keys, and returns when
// it has inbound tunnels for its clients.
func (r *Router) Restart(ctx context.Context) error {
	for timeout := firstTunnelTimeout; ; timeout *= 2 {
		r.Kill()
		if err := r.launch(); err != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, timeout)
		err := r.Await(attempt, "build tunnels", func() error { return r.probe(attempt) })
		cancel()
		if err == nil || ctx.Err() != nil || r.Crash() != nil {
			return err
		}
	}
}

func (r *Router) launch() error {
	// If this file exists, the router assumes that another one is running in this directory, and
	// waits for it.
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
	return r.host.Do(func() error { return r.Launch(cmd) })
}

func (r *Router) shutdown(tb testing.TB) {
	if err := r.Crash(); err != nil {
		tb.Errorf("%s exited unexpectedly: %v", r, err)
	}
	r.Kill()
	r.ReportCrashes(tb)
	if tb.Failed() {
		tb.Logf("%s (%s, pid %d), last output:\n%s", r, r.addr, r.Pid(), strings.Join(r.Log(20), "\n"))
		if log, err := os.ReadFile(r.logPath()); err == nil { // the file is missing if the router never ran
			logtest.Keep(tb, r.addr.Addr().String()+".log", string(log))
		}
	}
}

func (r *Router) logPath() string { return filepath.Join(r.dir, "logs", "log-0.txt") }

// Log returns up to max lines from the end of the router's log, followed by up to max lines from
// the end of its stderr output.
func (r *Router) Log(max int) []string {
	lines, _ := i2pd.Tail(r.logPath(), max) // the file is missing if the router never ran
	return append(lines, r.LastWords(max)...)
}
