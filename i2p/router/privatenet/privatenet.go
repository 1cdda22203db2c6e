// Package privatenet runs a small I2P network of Onelease routers within one process. The routers
// exchange real, encrypted packets on loopback addresses, and are ready in a second or two. Tests
// and the demo use it; none of its traffic reaches the public network.
//
//	network, err := privatenet.Start(ctx, privatenet.Config{Dir: dir})
//	defer network.Close()
//	r, err := network.Join(ctx, "mine", router.Config{}) // one more router
//
// This package is unsupported: any release may change, move or delete it.
package privatenet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/internal/atomicfile"
)

// Config configures a network. Only Dir is required.
type Config struct {
	// Dir holds the routers' directories.
	Dir string
	// Routers is the initial number of routers; 0 means 10. Every second one is a floodfill.
	Routers int
	// ID is the network ID; 0 means 99.
	ID int
	// Log receives the routers' logs; nil discards them.
	Log *slog.Logger
	// Sockets, if set, replaces TCP on loopback.
	Sockets ntcp2.Sockets
	// Latency delays everything that a router of the network sends. The routers then use NTCP2 only.
	// It cannot be combined with Sockets.
	Latency time.Duration
}

// A Network is a running network.
type Network struct {
	config    Config
	port      uint16
	lastOctet byte
	addrIndex int // counter from which addresses are derived

	mu      sync.Mutex
	routers []*router.Router
	infos   []*i2p.RouterInfo
}

// Start starts a network. It runs until ctx is canceled or Close is called.
func Start(ctx context.Context, config Config) (*Network, error) {
	if config.Routers == 0 {
		config.Routers = 10
	}
	if config.ID == 0 {
		config.ID = 99
	}
	if config.Log == nil {
		config.Log = slog.New(slog.DiscardHandler)
	}
	if config.Latency < 0 || (config.Latency > 0 && config.Sockets != nil) {
		return nil, errors.New("privatenet: Latency is negative, or set together with Sockets")
	}
	if config.Latency > 0 {
		config.Sockets = slowSockets{config.Latency}
	}
	return retryAddresses(func() (*Network, error) { return startNetwork(ctx, config) })
}

// retryAddresses repeats start, which chooses new addresses each time, while one of them is in use.
// The kernel cannot choose them: a router signs its address before it listens.
func retryAddresses[T any](start func() (T, error)) (started T, err error) {
	const attempts = 10
	for range attempts {
		started, err = start()
		if !errors.Is(err, syscall.EADDRINUSE) {
			break
		}
	}
	return started, err
}

func startNetwork(ctx context.Context, config Config) (*Network, error) {
	// The port and addresses are random because the networks of several tests run concurrently.
	n := &Network{
		config:    config,
		port:      uint16(20_000 + rand.IntN(10_000)),
		addrIndex: rand.IntN(200),
		lastOctet: byte(1 + rand.IntN(254)),
	}
	configs := make([]router.Config, config.Routers)
	for i := range configs {
		configs[i] = n.complete(router.Config{}, fmt.Sprint("router-", i+1))
		configs[i].Network.Floodfill = i%2 == 0
		info, err := router.Describe(configs[i])
		if err != nil {
			return nil, err
		}
		n.infos = append(n.infos, info)
	}
	started := make(chan struct{})
	defer close(started)
	for _, c := range configs {
		c.Network.Infos = n.infos
		c.Network.Started = started
		if _, err := n.start(ctx, c); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, nil
}

// complete fills in the settings that make a router part of this network, with its own address.
func (n *Network) complete(c router.Config, name string) router.Config {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.Dir == "" {
		c.Dir = filepath.Join(n.config.Dir, name)
	}
	c.Network = &router.Network{ID: n.config.ID, Infos: n.infos, Sockets: n.config.Sockets}
	if c.Addresses == nil {
		c.Addresses = []netip.AddrPort{n.addressLocked()}
	}
	if c.Bandwidth == 0 {
		c.Bandwidth = 1 << 30
	}
	if c.Log == nil {
		c.Log = n.config.Log
	}
	return c
}

// addressLocked returns the next free address. Where all of 127.0.0.0/8 is loopback, each address
// is in a different /16, since no two hops of a tunnel may share one.
func (n *Network) addressLocked() netip.AddrPort {
	n.addrIndex++
	host := netip.AddrFrom4([4]byte{127, byte(1 + n.addrIndex%250), byte(n.addrIndex / 250), n.lastOctet})
	if runtime.GOOS != "linux" {
		host = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return netip.AddrPortFrom(host, n.port+uint16(n.addrIndex%1000))
}

func (n *Network) start(ctx context.Context, c router.Config) (*router.Router, error) {
	r, err := router.Start(ctx, c)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.routers = append(n.routers, r)
	return r, nil
}

// Routers returns the routers that Start started.
func (n *Network) Routers() []*router.Router {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.routers[:n.config.Routers:n.config.Routers]
}

// Join starts one more router. Unset fields of config get defaults; Dir defaults to a subdirectory
// with the given name in the network's directory.
func (n *Network) Join(ctx context.Context, name string, config router.Config) (*router.Router, error) {
	return retryAddresses(func() (*router.Router, error) { return n.start(ctx, n.complete(config, name)) })
}

// Config completes a router's Config as Join does, for a router that the caller starts.
func (n *Network) Config(name string, c router.Config) router.Config { return n.complete(c, name) }

// WriteFile writes the file that other processes pass to "--network" to join. It is valid while the
// network runs. An existing file is an error.
func (n *Network) WriteFile(path string) error {
	seeds, err := filepath.Abs(filepath.Join(n.config.Dir, "seeds"))
	err = errors.Join(err, os.MkdirAll(seeds, 0o700))
	for i, info := range n.infos {
		err = errors.Join(err, os.WriteFile(filepath.Join(seeds, fmt.Sprintf("routerInfo-%d.dat", i)), info.Bytes(), 0o600))
	}
	if err != nil {
		return err
	}
	return atomicfile.New(path, fmt.Appendf(nil, "id = %d\nrouters = [%q]\n", n.config.ID, seeds), 0o600)
}

// Close stops all routers.
func (n *Network) Close() error {
	n.mu.Lock()
	routers := n.routers
	n.mu.Unlock()
	errs := make([]error, len(routers))
	var wait sync.WaitGroup
	for i, r := range routers {
		wait.Go(func() { errs[i] = r.Close() })
	}
	wait.Wait()
	return errors.Join(errs...)
}
