package frontend

import "github.com/onelease/onelease/cluster/controlpb"

// minHops returns the result of Config.MinHops for the frontend's Destination, or 0.
func (c *Config) minHops() int {
	if c.MinHops == nil {
		return 0
	}
	return max(c.MinHops(c.addedName), 0)
}

// raiseHops applies Config.MinHops to the leader's orders for an Onelease router. On a stock router
// the leader applies it, because it signs the session's options.
func (c *Config) raiseHops(orders *controlpb.RouterOrders) {
	if orders.GetHops() > 0 { // otherwise the router's default applies
		orders.Hops = max(orders.Hops, int32(c.minHops()))
	}
}
