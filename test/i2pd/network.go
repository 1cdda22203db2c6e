package i2pd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Defaults of Config.
const (
	defaultRouters      = 12
	minFloodfills       = 5 // with fewer a router tries to reseed
	defaultFloodfills   = 6
	defaultReadyTimeout = 2 * time.Minute
)

// ErrConfig is returned for an invalid Config. The wrapping error describes what to change.
var ErrConfig = errors.New("i2pd: bad config")

// A Config describes the network to start. The zero value means 12 routers, of which the first 6
// are floodfills.
type Config struct {
	Version      string           // Oldest, Newest or a version such as "2.56" that versions.sh unpacked; "" is the installed i2pd
	Versions     map[int]string   // overrides Version for individual routers, by index
	Routers      int              // default 12
	Floodfills   int              // the first Floodfills routers are floodfills; default 6
	Killable     []int            // indexes of routers that carry no transit tunnels (notransit)
	Args         map[int][]string // extra i2pd arguments by index, such as "--loglevel=debug"; they override the configuration file
	I2CPPorts    map[int]int      // overrides a router's I2CP port, by index
	Strangers    [][]byte         // RouterInfos of other routers that all routers know from the start
	ReadyTimeout time.Duration    // default 2 minutes
}

// A Network is a running private network. It is shut down when the test that started it ends.
type Network struct {
	Version string        // version of the first router, such as "2.45.1"
	Booted  time.Duration // time from starting the first process until all routers were ready
	dir     string
	routers []*Router

	strangers [][]byte     // RouterInfos
	aborted   atomic.Int32 // routers that exited unexpectedly before they were ready
}

// Start starts a network and returns when every router is ready, which means that a probe session
// on it has built tunnels and its LeaseSet has reached a floodfill. The network is shut down when
// the test ends, and the warnings of all routers are logged if the test has failed. If networks
// cannot run here, Start skips or fails the test; see Require.
func Start(tb testing.TB, cfg Config) *Network {
	tb.Helper()
	cfg, err := cfg.withDefaults()
	if err != nil {
		tb.Fatal(err)
	}
	RequireThat(tb, func() error {
		_, err := cfg.releases()
		return err
	})
	n, err := newNetwork(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { n.shutdown(tb) })
	ctx, cancel := context.WithTimeout(tb.Context(), cfg.ReadyTimeout)
	defer cancel()
	begin := time.Now()
	if err := n.boot(ctx); err != nil {
		tb.Fatal(err)
	}
	n.Booted = time.Since(begin)
	tb.Logf("i2pd %s: %d routers ready after %.1f s", n.Version, len(n.routers), n.Booted.Seconds())
	if aborted := n.aborted.Load(); aborted > 0 {
		tb.Logf("%d of them exited unexpectedly and were restarted", aborted)
		for _, r := range n.routers {
			if r.Crash() == nil {
				r.takeCrashes() // a crash before the test has begun explains no failure
			}
		}
	}
	return n
}

func (c Config) withDefaults() (Config, error) {
	if c.Routers == 0 {
		c.Routers = defaultRouters
	}
	if c.Floodfills == 0 {
		c.Floodfills = min(defaultFloodfills, c.Routers)
	}
	if c.ReadyTimeout == 0 {
		c.ReadyTimeout = defaultReadyTimeout
	}
	return c, c.check()
}

func (c Config) check() error {
	if c.Floodfills < minFloodfills {
		return fmt.Errorf("%w: %d Floodfills: i2pd needs %d", ErrConfig, c.Floodfills, minFloodfills)
	}
	if c.Routers < c.Floodfills || c.Routers > maxNumber {
		return fmt.Errorf("%w: %d Routers: want %d (Floodfills) to %d", ErrConfig, c.Routers, c.Floodfills, maxNumber)
	}
	for _, i := range c.Killable {
		if i < 0 || i >= c.Routers {
			return fmt.Errorf("%w: Killable %d: indexes are 0 to %d", ErrConfig, i, c.Routers-1)
		}
	}
	for i := range c.Versions {
		if i < 0 || i >= c.Routers {
			return fmt.Errorf("%w: Versions of %d: indexes are 0 to %d", ErrConfig, i, c.Routers-1)
		}
	}
	for i := range c.I2CPPorts {
		if i < 0 || i >= c.Routers {
			return fmt.Errorf("%w: I2CPPorts of %d: indexes are 0 to %d", ErrConfig, i, c.Routers-1)
		}
	}
	for i := range c.Args {
		if i < 0 || i >= c.Routers {
			return fmt.Errorf("%w: Args of %d: indexes are 0 to %d", ErrConfig, i, c.Routers-1)
		}
	}
	return nil
}

// releases returns the i2pd binary and version for each router.
func (c Config) releases() ([]release, error) {
	all := make([]release, c.Routers)
	known := make(map[string]release)
	for i := range all {
		version := cmp.Or(c.Versions[i], c.Version)
		if _, ok := known[version]; !ok {
			found, err := findVersion(version)
			if err != nil {
				return nil, err
			}
			known[version] = found
		}
		all[i] = known[version]
	}
	return all, nil
}

// newNetwork prepares addresses, directories and configurations, but starts no router.
func newNetwork(cfg Config) (*Network, error) {
	releases, err := cfg.releases()
	if err != nil {
		return nil, err
	}
	n := &Network{Version: releases[0].version, strangers: cfg.Strangers}
	n.dir, err = os.MkdirTemp("", "network-")
	if err != nil {
		return nil, err
	}
	for i := range cfg.Routers {
		r := newRouter(n, i, releases[i], cfg)
		n.routers = append(n.routers, r)
		if err := r.prepare(); err != nil {
			return nil, fmt.Errorf("prepare %s: %w", r, err)
		}
	}
	return n, nil
}

// Router returns router i, counted from 0.
func (n *Network) Router(i int) *Router { return n.routers[i] }

// Routers returns all routers.
func (n *Network) Routers() []*Router { return n.routers }

// Floodfills returns the routers that hold the netDB.
func (n *Network) Floodfills() []*Router {
	var found []*Router
	for _, r := range n.routers {
		if r.floodfill {
			found = append(found, r)
		}
	}
	return found
}

// shutdown kills all routers and removes their files. It fails the test if a router has crashed,
// which would otherwise go unnoticed. The exception is i2pd 2.45.1, which occasionally corrupts its
// heap when SAM sessions close with open streams, as they do at the end of tests. A test notices an
// earlier crash because its streams break.
func (n *Network) shutdown(tb testing.TB) {
	report := tb.Errorf
	if strings.HasPrefix(n.Version, "2.45.") {
		report = tb.Logf
	}
	for _, r := range n.routers {
		if err := r.Crash(); err != nil {
			report("%s exited unexpectedly: %v", r, err)
		}
		r.Kill()
		r.ReportCrashes(tb)
	}
	if tb.Failed() {
		n.dumpLogs(tb)
	}
	if err := os.RemoveAll(n.dir); err != nil {
		tb.Errorf("remove the routers' files: %v", err)
	}
}
