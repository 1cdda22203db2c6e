package transport

import (
	"net/netip"
	"slices"
)

// reserved are the ranges that are not routed on the Internet (IANA's special-purpose registries),
// and Yggdrasil's.
var reserved = func() (all []netip.Prefix) {
	for _, s := range []string{
		"0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.0.0.0/24",
		"192.0.2.0/24", "192.88.99.0/24", "192.168.0.0/16", "198.18.0.0/15", "198.51.100.0/24", "203.0.113.0/24", "224.0.0.0/3",
		"::/8", "64:ff9b::/96", "64:ff9b:1::/48", "100::/64", "200::/7", "2001::/23", "2001:db8::/32", "2002::/16", "3fff::/20", "5f00::/16", "fc00::/7", "fe80::/10", "fec0::/10", "ff00::/8",
	} {
		all = append(all, netip.MustParsePrefix(s))
	}
	return all
}()

// IsPublic reports whether a can be the address of a router on the Internet.
func IsPublic(a netip.Addr) bool {
	a = a.Unmap()
	return a.IsValid() && !slices.ContainsFunc(reserved, func(p netip.Prefix) bool { return p.Contains(a) })
}

// Site returns the prefix that belongs to one host: a whole IPv4 address, or the first half of an
// IPv6 one, since hosts vary the second half.
func Site(a netip.Addr) netip.Prefix {
	a = a.Unmap()
	bits := a.BitLen()
	if a.Is6() {
		bits /= 2
	}
	p, _ := a.WithZone("").Prefix(bits)
	return p
}
