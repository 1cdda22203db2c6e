package router

import (
	"strconv"

	"github.com/onelease/onelease/i2p"
)

// version is that of the I2P specification which the router follows, as stock
// routers of the same time say it.
const version = "0.9.68"

// classes are the letters for bandwidth as i2pd publishes them: up to so many KiB/s.
var classes = []struct {
	below  int
	letter string
}{{128, "L"}, {256, "O"}, {2048, "P"}}

// capabilities are the letters of option "caps", in the order that i2pd has them.
func (c *Config) capabilities() string {
	caps := "X"
	for _, class := range classes {
		if c.Bandwidth>>10 <= class.below {
			caps = class.letter
			break
		}
	}
	if c.Network != nil && c.Network.Floodfill {
		caps += "f"
	}
	if len(c.Addresses) > 0 {
		caps += "R"
	} else {
		caps += "U"
	}
	if c.Share < 0 {
		caps += "G"
	}
	return caps
}

// describe signs what a router publishes of itself now.
func describe(c *Config, k *keys, ipv6Only bool) (*i2p.RouterInfo, error) {
	info := i2p.RouterInfo{Published: c.machine().Now(), Options: i2p.Mapping{
		"caps":           c.capabilities(),
		"netId":          strconv.Itoa(c.networkID()),
		"router.version": version,
	}}
	for _, a := range c.Addresses {
		info.Addresses = append(info.Addresses, k.ntcp2.Address(a))
	}
	if len(info.Addresses) == 0 {
		// A private network may be on the IPv4 loopback.
		info.Addresses = append(info.Addresses, k.ntcp2.HiddenAddress(!ipv6Only || !c.strict(), ipv6Only))
	}
	return i2p.SignRouterInfo(info, k.router)
}

// renewInfo signs a new RouterInfo and has it published.
func (r *Router) renewInfo() {
	info, err := describe(&r.config, r.keys, r.ipv6Only.Load())
	if err != nil {
		r.log.Error("cannot sign the router's RouterInfo", "err", err)
		return
	}
	r.info.Store(info)
	r.publishNow.signal()
}

// Describe returns what the router of a Config would publish, and makes its keys if
// there are none: the routers of a new private network must know one another before
// they start.
func Describe(config Config) (*i2p.RouterInfo, error) {
	if err := config.complete(); err != nil {
		return nil, err
	}
	k, err := openDir(config.Dir)
	if err != nil {
		return nil, err
	}
	return describe(&config, k, false)
}
