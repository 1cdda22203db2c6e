package upprocess

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/tomlconf"
)

// TunnelSettings describe a site's tunnels. A [[site]] inherits those that it leaves at zero.
type TunnelSettings struct {
	Tunnels int `toml:"tunnels" default:"3" comment:"tunnels per router and direction, 1 to 16; on Onelease routers, outbound only"`
	Hops    int `toml:"hops" default:"3" comment:"hops of each tunnel, 1 to 7; -1 means none, without anonymity"`

	InboundLength    int `toml:"inbound-length" example:"3" comment:"hops of inbound tunnels; overrides hops"`
	InboundVariance  int `toml:"inbound-variance" example:"1" comment:"random extra inbound hops; if negative, more or fewer"`
	InboundQuantity  int `toml:"inbound-quantity" example:"5" comment:"inbound tunnels per stock router, or of all Onelease routers together"`
	OutboundLength   int `toml:"outbound-length" example:"3" comment:"hops of outbound tunnels; overrides hops"`
	OutboundVariance int `toml:"outbound-variance" example:"1" comment:"random extra outbound hops; if negative, more or fewer"`
	OutboundQuantity int `toml:"outbound-quantity" example:"5" comment:"outbound tunnels per router; overrides tunnels"`

	Leases     int  `toml:"leases" example:"12" comment:"published leases, 1 to 16; by default all, or 5 on Onelease routers"`
	SelectHops bool `toml:"select-hops" default:"false" comment:"on Onelease routers, let the balancer select the hops"`
	Gateways   int  `toml:"gateways" example:"8" comment:"with select-hops, restrict inbound gateways to this many peers"`
}

// inherit returns t with its unset values taken from the process-wide settings. The site's own
// values take precedence: Hops overrides an inherited length, and a site that sets its own length
// does not inherit a variance.
func (t TunnelSettings) inherit(from TunnelSettings) TunnelSettings {
	if t.Hops == 0 && t.InboundLength == 0 {
		t.InboundLength = from.InboundLength
		t.InboundVariance = cmp.Or(t.InboundVariance, from.InboundVariance)
	}
	if t.Hops == 0 && t.OutboundLength == 0 {
		t.OutboundLength = from.OutboundLength
		t.OutboundVariance = cmp.Or(t.OutboundVariance, from.OutboundVariance)
	}
	if t.Tunnels == 0 {
		t.OutboundQuantity = cmp.Or(t.OutboundQuantity, from.OutboundQuantity)
	}
	if t.Tunnels == 0 && t.Leases == 0 && t.InboundQuantity == 0 {
		t.InboundQuantity = from.InboundQuantity
	}
	if t.InboundQuantity == 0 || from.InboundQuantity == t.InboundQuantity {
		t.Leases = cmp.Or(t.Leases, from.Leases)
	}
	t.Tunnels = cmp.Or(t.Tunnels, from.Tunnels)
	t.Hops = cmp.Or(t.Hops, from.Hops)
	t.SelectHops = t.SelectHops || from.SelectHops
	t.Gateways = cmp.Or(t.Gateways, from.Gateways)
	return t
}

func (t *TunnelSettings) policy() balancer.Policy {
	return balancer.Policy{
		Tunnels:    t.Tunnels,
		Hops:       t.Hops,
		Leases:     t.Leases,
		SelectHops: t.SelectHops,
		Gateways:   t.Gateways,
	}
}

// spec returns onelease.Config.Tunnels, which is nil unless a direction has a setting of its own.
func (t *TunnelSettings) spec() *i2p.TunnelSpec {
	spec := i2p.TunnelSpec{
		Inbound:  i2p.TunnelSide{Length: t.InboundLength, Variance: t.InboundVariance, Quantity: t.InboundQuantity},
		Outbound: i2p.TunnelSide{Length: t.OutboundLength, Variance: t.OutboundVariance, Quantity: t.OutboundQuantity},
	}
	if spec == (i2p.TunnelSpec{}) {
		return nil
	}
	spec.Inbound.Length = max(cmp.Or(t.InboundLength, t.Hops), 0)
	spec.Outbound.Length = max(cmp.Or(t.OutboundLength, t.Hops), 0)
	return &spec
}

// check returns an error for the first invalid setting. The path of the TOML table with the
// settings is given by at.
func (t *TunnelSettings) check(oneleaseRouters bool, at ...any) error {
	invalid := func(key string, value int, want string) error {
		if len(at) > 0 {
			return tomlconf.At(fmt.Errorf("%s = %d: %s", key, value, want), append(at, key)...)
		}
		return tomlconf.At(fmt.Errorf("--%s %d: %s", key, value, want), key)
	}
	const wantLength, noZeroHops = "want 1 to 7, or -1 for none", "Onelease routers build tunnels of 1 to 7 hops"
	switch {
	case t.Tunnels < 1 || t.Tunnels > i2p.MaxLeases:
		return invalid("tunnels", t.Tunnels, "want 1 to 16")
	case t.Hops < -1 || t.Hops > i2p.MaxTunnelLength || t.Hops == 0:
		return invalid("hops", t.Hops, wantLength)
	case t.Hops < 0 && oneleaseRouters:
		return invalid("hops", t.Hops, noZeroHops)
	case t.Leases < 0 || t.Leases > i2p.MaxLeases:
		return invalid("leases", t.Leases, "want 1 to 16")
	case t.SelectHops && !oneleaseRouters:
		return tomlconf.At(errors.New("--select-hops needs Onelease routers: stock routers choose their own hops"), append(at, "select-hops")...)
	case t.Gateways < 0 || (t.Gateways > 0 && !t.SelectHops):
		return invalid("gateways", t.Gateways, "want a positive number, together with --select-hops")
	case oneleaseRouters && t.Leases != 0 && t.InboundQuantity != 0 && t.Leases != t.InboundQuantity:
		return invalid("inbound-quantity", t.InboundQuantity, "on Onelease routers this is the same as leases: set one of them")
	}
	for _, d := range []struct {
		name                       string
		length, variance, quantity int
	}{
		{"inbound", t.InboundLength, t.InboundVariance, t.InboundQuantity},
		{"outbound", t.OutboundLength, t.OutboundVariance, t.OutboundQuantity},
	} {
		switch {
		case d.length < -1 || d.length > i2p.MaxTunnelLength:
			return invalid(d.name+"-length", d.length, wantLength)
		case d.length < 0 && oneleaseRouters:
			return invalid(d.name+"-length", d.length, noZeroHops)
		case d.variance < -i2p.MaxTunnelLength || d.variance > i2p.MaxTunnelLength:
			return invalid(d.name+"-variance", d.variance, "want -7 to 7")
		case oneleaseRouters && cmp.Or(d.length, t.Hops)+d.variance < 1:
			return invalid(d.name+"-variance", d.variance, noZeroHops)
		case d.quantity < 0 || d.quantity > i2p.MaxLeases:
			return invalid(d.name+"-quantity", d.quantity, "want 1 to 16")
		}
	}
	return nil
}
