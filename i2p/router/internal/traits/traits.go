// Package traits extracts the properties of a RouterInfo that the selection of hops and floodfills
// depends on. All of them are the router's own unverified claims.
package traits

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/i2p"
)

// Transports is a set of transports, each with an IP version.
type Transports uint8

// The transports, and useful sets of them.
const (
	NTCP2v4 Transports = 1 << iota
	NTCP2v6
	SSU2v4
	SSU2v6

	NTCP2 = NTCP2v4 | NTCP2v6
	IPv4  = NTCP2v4 | SSU2v4
)

// Addresses summarizes a router's published addresses.
type Addresses struct {
	// Transports are those on which the router accepts connections.
	Transports Transports
	// Networks are the results of Network for its addresses, without duplicates.
	Networks []netip.Prefix
}

// yggdrasil is an overlay network that few routers can reach.
var yggdrasil = netip.MustParsePrefix("200::/7")

// Of returns the published addresses of ri.
func Of(ri *i2p.RouterInfo) Addresses {
	var all Addresses
	for _, a := range ri.Addresses {
		host, err := netip.ParseAddr(a.Options["host"])
		if err != nil || yggdrasil.Contains(host) {
			continue
		}
		var transport Transports
		switch a.Style {
		case "NTCP2", "NTCP":
			transport = NTCP2v4
		case "SSU2", "SSU":
			transport = SSU2v4
		}
		if host.Unmap().Is6() {
			transport <<= 1
		}
		all.Transports |= transport
		if network := Network(host); !slices.Contains(all.Networks, network) {
			all.Networks = append(all.Networks, network)
		}
	}
	return all
}

// Network returns the range around an address that is assumed to have a single operator: a /16
// for IPv4 and a /32 for IPv6, as in Java I2P.
func Network(a netip.Addr) netip.Prefix {
	a, bits := a.Unmap(), 16
	if a.Is6() {
		bits = 32
	}
	network, _ := a.Prefix(bits) // both lengths are valid
	return network
}

// A Census counts routers per network.
type Census map[netip.Prefix]int

// Add adds n, which may be negative, to the count of each network of a.
func (c Census) Add(a Addresses, n int) {
	for _, network := range a.Networks {
		if c[network] += n; c[network] == 0 {
			delete(c, network)
		}
	}
}

// Max returns the highest count among the networks of a.
func (c Census) Max(a Addresses) (n int) {
	for _, network := range a.Networks {
		n = max(n, c[network])
	}
	return n
}

// crowdSize is about 1 % of the routers in a typical database.
const crowdSize = 12

// Crowded reports whether a network of a has suspiciously many routers.
func (c Census) Crowded(a Addresses) bool { return c.Max(a) >= crowdSize }

// VersionAtLeast reports whether ri has the given version, such as 0, 9, 57, or a later one.
func VersionAtLeast(ri *i2p.RouterInfo, want ...int) bool {
	version := ri.Options["router.version"]
	for _, wanted := range want {
		part, rest, _ := strings.Cut(version, ".")
		n, err := strconv.Atoi(cmp.Or(part, "0"))
		if err != nil {
			return false
		}
		if n != wanted {
			return n > wanted
		}
		version = rest
	}
	return true
}
