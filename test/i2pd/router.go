package i2pd

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/onelease/onelease/test/testkit/infofile"
)

// A Router is one i2pd router. Its addresses, keys and files stay the same across Kill and Restart.
// Its methods are safe for concurrent use.
type Router struct {
	*Process
	index     int // position in its network
	number    int // unique within this test process
	floodfill bool
	killable  bool
	release   release
	dir       string
	args      []string
	i2cp      int // port
	addr      netip.AddrPort
	hash      [32]byte // set once the router has an identity
	network   *Network
}

func newRouter(n *Network, index int, release release, cfg Config) *Router {
	number := nextNumber()
	dir := filepath.Join(n.dir, "r"+strconv.Itoa(index))
	return &Router{
		Process:   NewProcess("router "+strconv.Itoa(index), filepath.Join(dir, "i2pd.out")),
		network:   n,
		index:     index,
		number:    number,
		floodfill: index < cfg.Floodfills,
		killable:  slices.Contains(cfg.Killable, index),
		release:   release,
		dir:       dir,
		args:      cfg.Args[index],
		i2cp:      cmp.Or(cfg.I2CPPorts[index], i2cpPort+number),
		addr:      netip.AddrPortFrom(routerIP(number), uint16(transportPort+number)),
	}
}

// prepare gives the router its address, directory and configuration.
func (r *Router) prepare() error {
	if err := addAddress(r.number, r.addr.Addr()); err != nil {
		return err
	}
	return r.writeConf()
}

func (r *Router) writeConf() error {
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.dir, "i2pd.conf"), []byte(r.conf()), 0o600)
}

// Version returns the router's i2pd version, such as "2.45.1".
func (r *Router) Version() string { return r.release.version }

// Addr returns the address at which other routers reach this one (NTCP2 over TCP and SSU2 over
// UDP).
func (r *Router) Addr() netip.AddrPort { return r.addr }

// HTTPAddr, SAMAddr, SAMUDPAddr and I2CPAddr return the host:port of the web console, the SAM
// bridge, its datagram port, and the I2CP server.
func (r *Router) HTTPAddr() string   { return loopbackAddr(httpPort + r.number) }
func (r *Router) SAMAddr() string    { return loopbackAddr(samPort + r.number) }
func (r *Router) SAMUDPAddr() string { return loopbackAddr(samPort + r.number - 1) }
func (r *Router) I2CPAddr() string   { return loopbackAddr(r.i2cp) }

func loopbackAddr(port int) string { return "127.0.0.1:" + strconv.Itoa(port) }

// Hash returns the router's identity hash, which identifies it as a gateway in leases.
func (r *Router) Hash() [32]byte { return r.hash }

// Dir returns the router's data directory, which contains the keys of its tunnels and i2pd.log.
func (r *Router) Dir() string { return r.dir }

// RouterInfo returns the router's own latest RouterInfo.
func (r *Router) RouterInfo() ([]byte, error) {
	info, err := infofile.Read(r.infoPath())
	if err != nil {
		return nil, fmt.Errorf("read the router.info of %s: %w", r, err)
	}
	return info, nil
}

func (r *Router) infoPath() string { return filepath.Join(r.dir, "router.info") }
func (r *Router) logPath() string  { return filepath.Join(r.dir, "i2pd.log") }

// Restart kills the router if it is running, starts it again with the same keys, and waits until it
// is ready in the sense of the package-level Start.
func (r *Router) Restart(ctx context.Context) error {
	r.Kill()
	if err := r.Start(); err != nil {
		return err
	}
	return r.network.awaitReady(ctx, r)
}

// Start starts the process and does not wait for it. It sets TZ because the web console shows local
// times.
func (r *Router) Start() error { return r.StartWith(nil) }

// StartWith is like Start, with further environment variables and arguments.
func (r *Router) StartWith(env []string, extra ...string) error {
	return r.start(func(args ...string) *exec.Cmd {
		cmd := exec.Command(args[0], append(args[1:], extra...)...)
		cmd.Env = env
		return cmd
	})
}

func (r *Router) start(command func(args ...string) *exec.Cmd) error {
	cmd := command(append([]string{r.release.path, "--datadir=" + r.dir, "--conf=" + filepath.Join(r.dir, "i2pd.conf")}, r.args...)...)
	cmd.Env = slices.Concat(os.Environ(), []string{"TZ=UTC", "HOME=" + r.dir}, cmd.Env)
	return r.Launch(cmd)
}
