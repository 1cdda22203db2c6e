package onelease

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p/router"
)

// This file translates a program's settings for package assembly, which does the work.

// Our commands, demos and tests reach the parts through package assembly, so this package exports nothing for them.
func init() {
	assembly.SiteOf = func(node backend.Node) *assembly.Site { return node.(*Node).site }
	assembly.HostingOf = func(hosting any) *assembly.Hosting { return hosting.(*Hosting).hosting }
	assembly.RoutersOf = func(routers any) []assembly.Router { return convertRouters(routers.([]Router)) }
	assembly.SpecOf = func(config any) (assembly.Spec, error) { return config.(*Config).siteSpec() }
}

// siteSpec expands c's routers, converts c, and validates the settings that do not depend on where the balancers run.
func (c *Config) siteSpec() (assembly.Spec, error) {
	if err := c.expandRouters(); err != nil {
		return assembly.Spec{}, err
	}

	spec := c.spec(convertRouters(c.Routers))
	return spec, c.checkSite(&spec)
}

// spec converts c, with routers instead of c.Routers.
func (c *Config) spec(routers []assembly.Router) assembly.Spec {
	spec := assembly.Spec{
		Keys:                c.Keys,
		Dir:                 c.Dir,
		Replaces:            c.Replaces,
		Cluster:             (*assembly.Cluster)(c.Cluster),
		Balancer:            balancer.Config{Policy: c.Policy, LookEvery: balancer.LookEvery},
		Routers:             routers,
		AllowShorterTunnels: c.AllowShorterTunnels,
		Unpublished:         c.Service == nil,
		Visitors:            assembly.Visitors(c.Visitors),
		Names:               assembly.Names(c.Names),
		Backends:            []assembly.Backend{{Service: c.Service}},
		Patience:            c.Patience,
		Logger:              c.Logger,
	}

	_ = c.addPrivacy(&spec) // checkPrivacy reports the error
	if c.Tunnels != nil {
		c.applyTunnels(&spec)
	}
	for _, addr := range c.Frontends {
		spec.Frontends = append(spec.Frontends, host.Frontend{Addr: addr})
	}
	if c.Service == nil {
		spec.Backends[0].Service = backend.ServiceFunc(untilClosed)
	}
	return spec
}

func (c *Config) applyTunnels(spec *assembly.Spec) {
	options := c.Tunnels.Options()
	policy := &spec.Balancer.Policy
	inbound := c.Tunnels.Inbound.Quantity
	if spec.OwnRouters() {
		policy.Leases = cmp.Or(inbound, policy.Leases)
		inbound = 0
	} else if inbound != 0 {
		options["outbound.quantity"] = strconv.Itoa(cmp.Or(c.Tunnels.Outbound.Quantity, policy.TunnelSpec().Outbound.Quantity))
		policy.Tunnels = inbound // the balancer waits for that many
	}

	if inbound == 0 {
		delete(options, "inbound.quantity")
	}
	if options["outbound.quantity"] == "0" {
		delete(options, "outbound.quantity")
	}
	spec.Balancer.Session = options
	spec.AllowShorterTunnels = true
}

// untilClosed is the Service of a Node whose program listens and dials by itself.
func untilClosed(ctx context.Context, _ backend.Node) error {
	<-ctx.Done()
	return nil
}

// expandRouters replaces the short forms OwnRouter, Network, AllowDirect and Router.Edge by Router.Own.
func (c *Config) expandRouters() (err error) {
	if c.OwnRouter && len(c.Routers) == 0 {
		settings := &OwnRouter{AllowDirect: c.AllowDirect}
		if c.Network != "" {
			settings.Config.Network, err = router.ReadNetwork(c.Network)
			if err != nil {
				return fmt.Errorf("%w: %w", ErrConfig, err)
			}
		}
		c.OwnRouter = false
		c.Network = ""
		c.AllowDirect = false
		c.Routers = []Router{{Name: "own", Own: settings}}
	}
	c.Routers, err = withEdges(c.Routers)
	return err
}

// withEdges returns a copy of routers in which Own has replaced Edge.
func withEdges(routers []Router) ([]Router, error) {
	routers = slices.Clone(routers)
	for i, r := range routers {
		if r.Edge == "" {
			continue
		}
		settings := *cmp.Or(r.Own, new(OwnRouter))
		if r.Addr != "" || r.Dial != nil || settings.Dial != nil || settings.Running != nil || settings.Config.Edge != "" {
			return nil, fmt.Errorf("%w: Router %q combines Edge with Addr, Dial, Running or Own.Config.Edge: choose one", ErrConfig, r.Name)
		}
		settings.Config.Edge = r.Edge
		routers[i].Own = &settings
		routers[i].Edge = ""
	}
	return routers, nil
}

// convertRouters converts routers in which Own has replaced Edge.
func convertRouters(routers []Router) (converted []assembly.Router) {
	for _, r := range routers {
		converted = append(converted, assembly.Router{
			Name:        r.Name,
			Own:         (*assembly.OwnRouter)(r.Own),
			Addr:        r.Addr,
			Dial:        r.Dial,
			TLS:         r.TLS,
			User:        r.User,
			Password:    r.Password,
			Member:      r.Member,
			Publisher:   r.Publisher,
			Refuge:      r.Refuge,
			DontPublish: r.DontPublish,
			Dir:         r.Dir,
			Simulated:   r.Simulated,
		})
	}
	return converted
}

// convert converts a HostingConfig in whose routers Own has replaced Edge.
func (c *HostingConfig) convert() assembly.HostingConfig {
	converted := assembly.HostingConfig{
		Routers:             convertRouters(c.Routers),
		Dir:                 c.Dir,
		Members:             c.Members,
		Policy:              c.Policy,
		AllowShorterTunnels: c.AllowShorterTunnels,
		Near:                c.Near,
		Max:                 c.Max,
		MaxPerOwner:         c.MaxPerOwner,
		Logger:              c.Logger,
		Names:               assembly.Names(c.Names),
	}
	for _, f := range c.Frontends {
		converted.Frontends = append(converted.Frontends, assembly.RemoteFrontend(f))
	}
	return converted
}
