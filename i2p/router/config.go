package router

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/reseed"
	"github.com/onelease/onelease/internal/routerenv"
)

// publicNetwork is the ID of the I2P network that everybody means.
const publicNetwork = 2

// Config says how a router takes part in the network. Only Dir is needed.
type Config struct {
	// Dir keeps the router's keys, the routers that it knows and how they served it.
	// It is made if it is not there. Never run two routers with copies of one Dir:
	// peers end the sessions of both.
	Dir string

	// Network is nil for the public network. Tests must name a private one.
	Network *Network

	// Seeds are files and folders with the first RouterInfos, in place of the public
	// servers that a new router asks over HTTPS: a reseed file (su3), a stock router's
	// netDb folder.
	Seeds []string

	// Addresses are published and listened at, for TCP and UDP. Without any the router behaves as one
	// behind a firewall does.
	Addresses []netip.AddrPort

	// AutoAddress publishes the IP address that peers see, while tests show that it is reachable, and
	// follows its changes. Ports and IP versions are those of Listen. By default the port is random,
	// and stays the same for Dir.
	AutoAddress bool

	// SSU2 says how the UDP transport is used. Together with Addresses and AutoAddress it decides who
	// can learn the router's IP address: see Exposure.
	SSU2 SSU2Mode

	// Listen is where connections are taken if that is not at Addresses, as behind a
	// NAT that forwards a port.
	Listen []netip.AddrPort

	// Bandwidth is a limit in bytes a second for each direction. 0 is 256 KiB/s.
	Bandwidth int

	// Share is the part of Bandwidth, in percent, that tunnels of others may take:
	// they are the cover for our own. 0 is 80; negative refuses them all, which others
	// can see.
	Share int

	// Siblings are the other routers of the same operator. None is ever a hop or a
	// gateway for another.
	Siblings []i2p.Hash

	// Log is slog.Default() if nil. It names peers at debug level only.
	Log *slog.Logger
}

// A Network is an I2P network other than the public one, for tests.
type Network struct {
	// ID is what its routers have as netId, and not 2.
	ID int
	// Routers are files and folders with RouterInfos to begin with: a stock router's
	// router.info or netDb, or this router's own netdb file.
	Routers []string
	// Reseed has servers and signers of the network, which a router asks that knows few
	// others.
	Reseed *reseed.Config
	// Infos are RouterInfos to begin with, besides those of Routers.
	Infos []*i2p.RouterInfo
	// Floodfill has the router keep the netDB for the others.
	Floodfill bool
	// Started, if set, is closed once all routers listen. Tunnels are built from then on: a
	// router that can't be reached is not tried again for minutes.
	Started <-chan struct{}
	// Sockets, if set, replaces TCP below the real transport. See also PacketSockets.
	Sockets ntcp2.Sockets
	// Simulated is for this module's tests. It replaces the router's sockets and clock, and applies
	// the rules of the public network.
	Simulated routerenv.Machine
}

const (
	defaultBandwidth = 256 << 10
	defaultShare     = 80
)

func (c *Config) complete() error {
	if c.Dir == "" {
		return errors.New("router: Config.Dir is empty: it keeps the router's keys")
	}
	if c.Network == nil && testing.Testing() {
		return errors.New("router: tests must name a private Network, so that none ever reaches the public one")
	}
	if c.Network != nil && (c.Network.ID == publicNetwork || c.Network.ID < 1 || c.Network.ID > 254) {
		return fmt.Errorf("router: Network.ID is %d: a private network has one from 3 to 254", c.Network.ID)
	}
	if c.Bandwidth == 0 {
		c.Bandwidth = defaultBandwidth
	}
	if c.Share == 0 {
		c.Share = defaultShare
	}
	if c.Bandwidth < 0 || c.Share > 100 {
		return fmt.Errorf("router: Bandwidth %d and Share %d: want bytes per second, and up to 100 percent", c.Bandwidth, c.Share)
	}
	for _, a := range c.Addresses {
		if !a.IsValid() || a.Port() == 0 {
			return fmt.Errorf("router: Addresses has %v: want an IP address and a port that others can connect to", a)
		}
		if err := CheckAddress(a, !c.strict()); err != nil {
			return fmt.Errorf("router: %w", err)
		}
	}
	if err := c.checkExposure(); err != nil {
		return fmt.Errorf("router: %w", err)
	}
	if c.Listen == nil {
		c.Listen = c.Addresses
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
	return nil
}

func (c *Config) networkID() int {
	if c.Network == nil {
		return publicNetwork
	}
	return c.Network.ID
}

// CheckAddress returns an error if peers cannot connect to a router that publishes a, in a private
// network or the public one.
func CheckAddress(a netip.AddrPort, private bool) error {
	if a.Addr().IsUnspecified() || !private && !ntcp2.IsPublic(a.Addr()) {
		return fmt.Errorf("address %v cannot be published: give the public IP address that peers see, and the local one as the listen address; or give none", a)
	}
	return nil
}

// strict reports whether the limits and diversity rules of the public network apply.
func (c *Config) strict() bool { return c.Network == nil || c.Network.Simulated != nil }

func (c *Config) sockets() ntcp2.Sockets {
	if c.Network == nil {
		return nil
	}
	return c.Network.Sockets
}

func (c *Config) machine() routerenv.Machine {
	if c.Network != nil && c.Network.Simulated != nil {
		return c.Network.Simulated
	}
	return routerenv.Host{}
}

// ipv6Only reports whether a router without Addresses must dial over IPv6, given the machine's
// addresses. It never does beside IPv4, since IPv6 often bypasses the operator's VPN.
func (c *Config) ipv6Only(local []netip.Addr) bool {
	return len(c.Addresses) == 0 && len(local) > 0 && !slices.ContainsFunc(local, netip.Addr.Is4)
}
