package onelease

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

// This file validates a Config. Each check takes the routers from the Config's Spec, since ChangeRouters replaces them.

// checkSite validates the settings that do not depend on where the balancers run.
func (c *Config) checkSite(spec *assembly.Spec) error {
	switch {
	case c.OwnRouter && len(c.Routers) > 0:
		return fmt.Errorf("%w: OwnRouter cannot be combined with Routers: choose one", ErrConfig)
	case c.Network != "":
		return fmt.Errorf("%w: Network requires OwnRouter: for Routers, set Own.Config.Network", ErrConfig)
	case c.AllowDirect:
		return fmt.Errorf("%w: AllowDirect requires OwnRouter: for Routers, set Own.AllowDirect", ErrConfig)
	case c.Replaces != nil && c.Cluster != nil:
		return fmt.Errorf("%w: Replaces cannot be combined with a Cluster, which keeps its own state", ErrConfig)
	}

	if err := spec.Visitors.Validate(spec.OwnRouters()); err != nil {
		return fmt.Errorf("%w: Visitors: %w", ErrConfig, err)
	}
	if err := c.checkPrivacy(spec.OwnRouters()); err != nil {
		return err
	}
	if err := c.checkTunnels(spec.OwnRouters()); err != nil {
		return err
	}

	if _, _, err := assembly.CheckRouters(spec.Routers, c.Policy); err != nil {
		return err
	}
	for _, r := range spec.Routers {
		if r.Own == nil {
			continue
		}
		if err := c.checkOneleaseRouter(spec, r); err != nil {
			return err
		}
	}
	return nil
}

func (c *Config) checkTunnels(oneleaseRouters bool) error {
	if c.Tunnels == nil {
		return nil
	}
	if c.Cluster != nil {
		return fmt.Errorf("%w: Tunnels cannot be combined with a Cluster, whose policy sets the tunnels", ErrConfig)
	}

	spec := *c.Tunnels
	check := i2p.TunnelSpec.Check
	if leases, inbound := c.Policy.Leases, spec.Inbound.Quantity; oneleaseRouters && leases != 0 && inbound != 0 && leases != inbound {
		return fmt.Errorf("%w: Tunnels.Inbound.Quantity differs from Policy.Leases: on Onelease routers they must be equal", ErrConfig)
	}
	if oneleaseRouters {
		check = tunnel.CheckSpec
	}

	spec.Inbound.Quantity = cmp.Or(spec.Inbound.Quantity, 1)
	spec.Outbound.Quantity = cmp.Or(spec.Outbound.Quantity, 1)
	if err := check(spec); err != nil {
		return fmt.Errorf("%w: Tunnels: %w", ErrConfig, err)
	}
	return nil
}

// checkOneleaseRouter validates the settings that apply only to an Onelease router.
func (c *Config) checkOneleaseRouter(spec *assembly.Spec, r assembly.Router) error {
	switch err := spec.Driver(r.Own).CheckTunnels(); {
	case err != nil:
		return fmt.Errorf("%w: router %s: %w", ErrConfig, r.Name, err)
	case len(c.Frontends) > 0:
		return fmt.Errorf("%w: Onelease routers cannot be combined with Frontends, which need stock routers", ErrConfig)
	case c.Cluster != nil && r.Own.Dial == nil:
		return fmt.Errorf("%w: Router %q is embedded, so no other backend of the Cluster can use it: run \"onelease frontend --router own\", and leave Routers out", ErrConfig, r.Name)
	case r.Own.Dial != nil || r.Own.Running != nil:
		return nil
	}

	if err := r.Own.EmbeddedConfig().CheckDirect(); err != nil {
		return fmt.Errorf("%w: router %s: %w: name i2pd's data directory in Router.Edge, or a private Network, or confirm with AllowDirect", ErrConfig, r.Name, err)
	}
	return nil
}

// checkNode validates what checkSite leaves: that the Node has balancers, and routers for each role.
func (c *Config) checkNode(spec *assembly.Spec) error {
	if c.Cluster != nil {
		if err := c.checkCluster(spec); err != nil {
			return err
		}
	} else if c.Dir == "" && !allSimulated(spec.Routers) {
		return fmt.Errorf("%w: Dir is not set: name a persistent directory for the balancer's state and the Destination's keys", ErrConfig)
	}

	hasMember := slices.ContainsFunc(spec.Routers, func(r assembly.Router) bool { return r.Member || r.Own != nil })
	hasPublisher := slices.ContainsFunc(spec.Routers, func(r assembly.Router) bool { return r.Publisher || r.Own != nil })
	remoteRouters := c.Cluster != nil && len(spec.Routers) == 0
	switch {
	case len(c.Frontends) > 0 && c.Cluster == nil:
		return fmt.Errorf("%w: Frontends require a Cluster: without one, set host.Config.Frontends instead", ErrConfig)
	case !hasMember && !remoteRouters:
		return fmt.Errorf("%w: no Router is a Member, so no router would serve visitors", ErrConfig)
	case !hasPublisher && c.Cluster == nil:
		return fmt.Errorf("%w: no Router is a Publisher, so visitors could not find the Destination", ErrConfig)
	}
	return nil
}

func allSimulated(routers []assembly.Router) bool {
	isReal := func(r assembly.Router) bool { return !r.Simulated || r.Own != nil }
	return len(routers) > 0 && !slices.ContainsFunc(routers, isReal)
}

func (c *Config) checkCluster(spec *assembly.Spec) error {
	switch p := c.Policy; {
	case len(c.Frontends) > 0 && len(spec.Routers) > 0:
		return fmt.Errorf("%w: Frontends, which run elsewhere, cannot be combined with Routers, whose frontends run here: choose one", ErrConfig)
	case c.Keys != nil || c.Dir != "":
		return fmt.Errorf("%w: Keys and Dir cannot be combined with a Cluster, which provides them", ErrConfig)
	case p.Leases != 0 || p.SelectHops || p.Gateways != 0:
		return fmt.Errorf("%w: Policy.Leases, SelectHops and Gateways cannot be combined with a Cluster: set them with \"onelease cluster policy set\"", ErrConfig)
	case c.Cluster.Dir == "":
		return fmt.Errorf("%w: Cluster.Dir is not set: name the backend's directory, which \"onelease cluster join\" creates", ErrConfig)
	}

	if err := c.checkSharing(spec); err != nil {
		return err
	}
	for _, r := range spec.Routers {
		if r.Dir == "" && r.Own == nil {
			return fmt.Errorf("%w: Router %q has no Dir: with a Cluster each frontend needs its own, which \"onelease cluster join\" creates", ErrConfig, r.Name)
		}
	}
	return nil
}

func (c *Config) checkSharing(spec *assembly.Spec) error {
	cluster := c.Cluster
	if err := assembly.CheckOneAtATime(cluster.OneAtATime, spec.OwnRouters(), cluster.Weight != 0 || cluster.Standby); err != nil {
		return fmt.Errorf("%w: Cluster.OneAtATime %w", ErrConfig, err)
	}
	if err := assembly.CheckFailoverDelay(cluster.FailoverDelay, cluster.OneAtATime); err != nil {
		return fmt.Errorf("%w: Cluster.FailoverDelay %w", ErrConfig, err)
	}

	switch {
	case cluster.SAM == "" && (cluster.Advertise != "" || cluster.Listen != nil):
		return fmt.Errorf("%w: Cluster.Advertise and Listen require Cluster.SAM", ErrConfig)
	case cluster.SAM == "" && cluster.Weight != 0 && spec.OwnRouters():
		return fmt.Errorf("%w: Cluster.Weight requires Cluster.SAM on Onelease routers: without it only the owner serves", ErrConfig)
	case cluster.SAM == "":
	case !spec.OwnRouters():
		return fmt.Errorf("%w: Cluster.SAM does not apply to stock routers, where backends attach to the frontends: leave it unset", ErrConfig)
	default:
		if err := assembly.CheckAdvertised(cmp.Or(cluster.Advertise, cluster.SAM)); err != nil {
			return fmt.Errorf("%w: Cluster.SAM or Advertise: %w", ErrConfig, err)
		}
	}
	return nil
}
