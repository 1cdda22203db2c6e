package onelease

import (
	"cmp"
	"fmt"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/likeness"
)

// tunnelSpec returns the tunnels at an Onelease router. A SAM session's options override the OwnRouter's
// fields, which override the policy.
//
// Earlier releases ignored all lengths but OwnRouter.Length and inbound.length. So that an upgrade does
// not shorten tunnels, the others lower a length only with AllowShorterTunnels; raised reports whether
// one was overruled.
func (c *Config) tunnelSpec(r *OwnRouter, policy balancer.Policy) (spec i2p.TunnelSpec, raised bool) {
	released := balancer.Policy{Hops: r.Length}.TunnelSpec().With(c.options).Inbound.Length
	policy.Hops = cmp.Or(r.Length, policy.Hops)
	policy.Tunnels = cmp.Or(r.Tunnels, policy.Tunnels, likeness.Tunnels)
	spec = policy.TunnelSpec().With(c.options)
	for _, side := range []*i2p.TunnelSide{&spec.Inbound, &spec.Outbound} {
		floor := released
		if c.AllowShorterTunnels && side.Length > 0 {
			floor = 1
		}
		if least, most := side.Lengths(); least < floor {
			side.Length, side.Variance, raised = floor, max(most-floor, 0), true
		}
	}
	return spec, raised
}

// checkTunnels returns why the Onelease routers cannot build the configured tunnels, or nil.
func (c *Config) checkTunnels() error {
	if c.AllowShorterTunnels && c.Policy.Hops < 0 {
		return tunnel.ErrZeroHops
	}
	if asked := (balancer.Policy{}).TunnelSpec().With(c.options); min(asked.Inbound.Length, asked.Outbound.Length) == 0 {
		return tunnel.ErrZeroHops
	}
	for _, r := range c.Routers {
		spec, _ := c.tunnelSpec(r.Own, c.Policy)
		if err := tunnel.CheckSpec(spec); err != nil {
			return fmt.Errorf("router %s: %w", r.Name, err)
		}
	}
	return nil
}

const shorterTunnelsWarning = "a lower tunnel length is not applied: confirm it with --allow-shorter-tunnels or " +
	"AllowShorterTunnels; Onelease routers never use zero hops"

// rebuildInterval separates the routers when a new policy replaces their tunnels, so that the others
// keep serving.
const rebuildInterval = time.Minute

// setPolicy gives each router the tunnels of a policy.
func (o *ownRouters) setPolicy(policy balancer.Policy) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delay := time.Duration(0)
	for _, c := range o.cfg.Routers {
		r := o.routers[c.Name]
		spec, raised := o.cfg.tunnelSpec(cmp.Or(c.Own, &OwnRouter{}), policy)
		if raised {
			o.cfg.Logger.Warn(shorterTunnelsWarning, "router", c.Name, "inbound", spec.Inbound.Length, "outbound", spec.Outbound.Length)
		}
		if r.rebuild == nil {
			r.rebuild = make(chan struct{}, 1)
		} else if spec != r.Tunnels {
			time.AfterFunc(delay, func() {
				select {
				case r.rebuild <- struct{}{}:
				default:
				}
			})
			delay += rebuildInterval
		}
		r.Tunnels = spec
	}
}

// tunnels returns a router's spec, and a channel that receives when it may be time to apply another.
func (o *ownRouters) tunnels(name string) (i2p.TunnelSpec, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.routers[name].Tunnels, o.routers[name].rebuild
}
