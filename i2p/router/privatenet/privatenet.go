// Package privatenet runs a small I2P network of our own routers within one process:
// real packets, real encryption, on loopback addresses, ready in a second or two. Tests
// and the demo use it; nothing of it reaches the public network.
//
//	network, err := privatenet.Start(ctx, privatenet.Config{Dir: dir})
//	defer network.Close()
//	r, err := network.Join(ctx, "mine", router.Config{}) // one more router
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
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/internal/lib/atomicfile"
)

// Config says how large a network is. Only Dir is needed.
type Config struct {
	// Dir keeps the routers' directories.
	Dir string
	// Routers is how many there are to begin with: 10. Every other one keeps the netDB.
	Routers int
	// ID is the network's: 99.
	ID int
	// Log takes what the routers say; nil is nowhere.
	Log *slog.Logger
	// Sockets, if set, replaces TCP on loopback.
	Sockets ntcp2.Sockets
	// Latency delays everything that a router of the network sends. The routers then use NTCP2 only.
	// It cannot be combined with Sockets.
	Latency time.Duration
}

// A Network is a running network.
type Network struct {
	config Config
	port   uint16
	first  int // of the addresses

	mu      sync.Mutex
	routers []*router.Router
	infos   []*i2p.RouterInfo
}

// Start starts a network. It ends with ctx, or by Close.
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
	if config.Latency < 0 || config.Latency > 0 && config.Sockets != nil {
		return nil, errors.New("privatenet: Latency is negative, or set together with Sockets")
	}
	if config.Latency > 0 {
		config.Sockets = slowSockets{config.Latency}
	}
	// Networks of several tests run side by side.
	n := &Network{config: config, port: uint16(20_000 + rand.IntN(10_000)), first: rand.IntN(200)}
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
		c.Network.Infos, c.Network.Started = n.infos, started
		if err := n.start(ctx, c); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, nil
}

// complete fills in what makes a router one of this network, at an address of its own.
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

// addressLocked is the next free address: in another /16 each time where the whole of
// 127.0.0.0/8 is loopback, since no two hops of a tunnel share one.
func (n *Network) addressLocked() netip.AddrPort {
	n.first++
	host := netip.AddrFrom4([4]byte{127, byte(1 + n.first%250), byte(n.first / 250), 1})
	if runtime.GOOS != "linux" {
		host = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return netip.AddrPortFrom(host, n.port+uint16(n.first%1000))
}

func (n *Network) start(ctx context.Context, c router.Config) error {
	r, err := router.Start(ctx, c)
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.routers = append(n.routers, r)
	return nil
}

// Routers are those that Start started.
func (n *Network) Routers() []*router.Router {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.routers[:n.config.Routers:n.config.Routers]
}

// Join starts one more router. Of config, what is not set is completed: Dir is below
// the network's by that name.
func (n *Network) Join(ctx context.Context, name string, config router.Config) (*router.Router, error) {
	if err := n.start(ctx, n.complete(config, name)); err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.routers[len(n.routers)-1], nil
}

// Config completes the Config of a router that others start: as Join does.
func (n *Network) Config(name string, c router.Config) router.Config { return n.complete(c, name) }

// WriteFile writes the file by which other processes join, with "--network". It is valid while the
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
