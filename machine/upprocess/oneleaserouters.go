package upprocess

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/machine/routers"
)

// An OwnRouter is an Onelease router: an "onelease router" process if Access is set, and otherwise
// an embedded one, which is behind an edge if Edge is set.
type OwnRouter struct {
	Name        string   `toml:"name" example:"a" shown:"yes" comment:"name of the router"`
	Edge        string   `toml:"edge" value:"directory" example:"/var/lib/i2pd" shown:"yes" comment:"data directory of your i2pd, which becomes the only peer of an embedded router (recommended)"`
	EdgeAddress string   `toml:"edge-address" value:"ip:port" example:"127.0.0.1:PORT" comment:"ip:port at which that i2pd accepts NTCP2; by default its port at a public address of this machine"`
	Access      string   `toml:"access" value:"file" example:"/var/lib/onelease/router/router.access" comment:"access file of onelease router; without one the router is embedded"`
	Addresses   []string `toml:"address" value:"ip:port" example:"203.0.113.7:PORT" comment:"embedded router: ip:port to publish, or auto"`
	SSU2        string   `toml:"ssu2" value:"mode" example:"outbound" comment:"embedded router: UDP mode, as for onelease router"`
	Bandwidth   int      `toml:"bandwidth" value:"KiB/s" default:"256" comment:"embedded router: limit in KiB/s for each direction; 8192 by default behind an edge"`
	Network     string   `toml:"network" value:"file" example:"/etc/onelease/network.toml" comment:"embedded router: file that describes a private network"`
}

// ParseOwnRouter is like routers.ParseOwn, but returns an OwnRouter, and also accepts an edge.
func ParseOwnRouter(text string) (OwnRouter, bool) {
	if name, dir, ok := routers.ParseEdge(text); ok {
		return OwnRouter{Name: name, Edge: dir}, true
	}
	r, ok := routers.ParseOwn(text)
	return OwnRouter{Name: r.Name, Access: r.Access}, ok
}

func (c *Config) checkOneleaseRouters() error {
	if len(c.Routers) > 0 {
		return tomlconf.At(errors.New("stock routers cannot be combined with Onelease routers: a LeaseSet can list only one kind; choose one"), "own-router")
	}
	names := map[string]bool{}
	for i, r := range c.OwnRouters {
		switch {
		case !frontend.ValidName(r.Name):
			return tomlconf.At(fmt.Errorf(`router %q: want a name of 1 to 64 of a-z, 0-9, ".", "_" and "-"`, r.Name), "own-router", i, "name")
		case names[r.Name]:
			return tomlconf.At(fmt.Errorf("two routers are named %q: give one of them another name", r.Name), "own-router", i, "name")
		case r.Access != "" && (len(r.Addresses) > 0 || r.Bandwidth != 0 || r.Network != "" || r.SSU2 != "" || r.Edge != "" || r.EdgeAddress != ""):
			return tomlconf.At(fmt.Errorf("router %q: access excludes the settings of an embedded router: set them for onelease router", r.Name), "own-router", i, "access")
		case r.Bandwidth < 0:
			return tomlconf.At(fmt.Errorf("router %q: bandwidth %d: want KiB/s", r.Name, r.Bandwidth), "own-router", i, "bandwidth")
		}
		if _, err := r.addresses(); err != nil {
			return tomlconf.At(err, "own-router", i, "address")
		}
		if err := router.SSU2Mode(r.SSU2).Check(routerprocess.IsAuto(r.Addresses)); err != nil {
			return tomlconf.At(fmt.Errorf("router %q: %w", r.Name, err), "own-router", i, "ssu2")
		}
		if err := c.checkDirect(r); err != nil {
			return tomlconf.At(fmt.Errorf("router %q: %w", r.Name, err), "own-router", i, "name")
		}
		names[r.Name] = true
	}
	return c.checkEdges()
}

// checkDirect refuses an embedded router that would join the public network without an edge or consent.
func (c *Config) checkDirect(r OwnRouter) error {
	if r.Access != "" || r.Network != "" {
		return nil
	}
	return routers.CheckDirect(router.Config{Edge: r.Edge, Network: c.Environment.I2P, AllowDirect: c.AllowDirect})
}

// checkEdges reads the edges' directories, and checks each edge and their combination.
func (c *Config) checkEdges() error {
	if !slices.ContainsFunc(c.OwnRouters, func(r OwnRouter) bool { return r.Edge != "" || r.EdgeAddress != "" }) {
		return nil
	}
	var embedded []onelease.Router
	for i, r := range c.OwnRouters {
		if r.Access != "" {
			continue
		}
		config, key, err := r.config(c.edges())
		if err != nil {
			return tomlconf.At(fmt.Errorf("router %q: %w", r.Name, err), "own-router", i, key)
		}
		embedded = append(embedded, onelease.Router{Name: r.Name, Own: &onelease.OwnRouter{Config: config, AllowDirect: c.AllowDirect}})
	}
	return tomlconf.At(routers.JoinEdges(embedded), "own-router")
}

// edges returns the directories of the configured edges.
func (c *Config) edges() (dirs []string) {
	for _, r := range c.OwnRouters {
		if r.Edge != "" {
			dirs = append(dirs, r.Edge)
		}
	}
	return dirs
}

func (r *OwnRouter) addresses() (all []netip.AddrPort, err error) {
	if routerprocess.IsAuto(r.Addresses) {
		return nil, nil
	}
	for _, text := range r.Addresses {
		a, err := netip.ParseAddrPort(text)
		if err != nil || a.Port() == 0 {
			return nil, fmt.Errorf("router %q: address %q: want an IP address and a port, such as 203.0.113.7:PORT, or auto alone", r.Name, text)
		}
		if router.CheckAddress(a, r.Network != "") != nil {
			return nil, fmt.Errorf("router %q: address %v cannot be published: give a public IP address of this machine, or none; behind a NAT use onelease router with --listen", r.Name, a)
		}
		all = append(all, a)
	}
	return all, nil
}

// Check validates a single router, given the value of the key allow-direct.
func (r *OwnRouter) Check(allowDirect bool) error {
	c := Default()
	c.AllowDirect = allowDirect
	c.OwnRouters = []OwnRouter{*r}
	return c.checkOneleaseRouters()
}

// Open converts r to a router for onelease.Config. edges are as for routers.SetEdge.
func (r *OwnRouter) Open(edges ...string) (onelease.Router, error) {
	if r.Access != "" {
		return (&routers.Own{Name: r.Name, Access: r.Access}).OpenWithEdgeHint()
	}
	config, _, err := r.config(edges)
	if err != nil {
		err = fmt.Errorf("%w: router %s: %w", ErrConfig, r.Name, err)
	}
	return onelease.Router{Name: r.Name, Own: &onelease.OwnRouter{Config: config}}, err
}

// config returns the settings of an embedded router, or the invalid key with the error.
func (r *OwnRouter) config(edges []string) (c router.Config, key string, err error) {
	c.Bandwidth = r.Bandwidth << 10
	c.SSU2 = router.SSU2Mode(r.SSU2)
	c.AutoAddress = routerprocess.IsAuto(r.Addresses)
	c.Addresses, err = r.addresses()
	if err != nil {
		return c, "address", err
	}
	if r.Network != "" {
		c.Network, err = router.ReadNetwork(r.Network)
		if err != nil {
			return c, "network", err
		}
	}
	key, err = routers.SetEdge(&c, r.Edge, r.EdgeAddress, edges...)
	return c, key, err
}

// routerAdvice is like advice, for Onelease routers.
func (c *Config) routerAdvice() (all []string) {
	embedded := slices.ContainsFunc(c.OwnRouters, func(r OwnRouter) bool { return r.Access == "" })
	if embedded && !slices.ContainsFunc(c.OwnRouters, func(r OwnRouter) bool { return r.Edge != "" }) {
		all = append(all, "the router is embedded, so a restart loses its tunnels: \"onelease router\" runs one that keeps them")
	}
	if len(c.OwnRouters) == 1 && c.Cluster == "" {
		all = append(all, "there is only one router: if it fails the site is down; add a machine with --cluster, or a router on another machine")
	}
	return all
}
