package tunnel

import (
	"fmt"

	"github.com/onelease/onelease/i2p"
)

// ErrZeroHops means that a TunnelSpec allows tunnels without hops, which this package never builds.
var ErrZeroHops = fmt.Errorf("tunnels of zero hops on an Onelease router: %w", i2p.ErrUnsupported)

// CheckSpec returns an error if a pool cannot have the tunnels that spec describes.
func CheckSpec(spec i2p.TunnelSpec) error {
	in, _ := spec.Inbound.Lengths()
	out, _ := spec.Outbound.Lengths()
	if err := spec.Check(); err != nil || min(in, out) > 0 {
		return err
	}
	return ErrZeroHops
}

// WithSpec returns c with the lengths and quantities of a spec that has passed CheckSpec.
func (c PoolConfig) WithSpec(spec i2p.TunnelSpec) PoolConfig {
	shortest, longest := spec.Inbound.Lengths()
	c.InboundLength = shortest
	c.inboundVariance = longest - shortest
	shortest, longest = spec.Outbound.Lengths()
	c.OutboundLength = shortest
	c.outboundVariance = longest - shortest
	c.Inbound = spec.Inbound.Quantity
	c.Outbound = spec.Outbound.Quantity
	c.Variance = 0
	return c
}

func (c *PoolConfig) variance(inbound bool) int {
	if inbound {
		return max(c.Variance, c.inboundVariance)
	}
	return max(c.Variance, c.outboundVariance)
}
