package admission

import (
	"net/netip"
	"strings"

	"github.com/onelease/onelease/i2p"
)

// StandIn returns the address that stands for a Destination at a server that knows only IP. It is in the IPv6
// documentation prefix, which no host uses.
func StandIn(visitor i2p.Hash) netip.Addr {
	ip := [16]byte{0x20, 0x01, 0x0d, 0xb8}
	copy(ip[4:], visitor[:])
	return netip.AddrFrom16(ip)
}

// LocalStandIn is like StandIn, for a source address on the loopback: as in i2pd, 127 followed by the first
// three bytes of the hash. A visitor can choose those bytes in seconds. Unlike i2pd, LocalStandIn therefore
// never returns an address that servers trust, the server's own, or the broadcast address, for which the
// kernel would substitute 127.0.0.1.
func LocalStandIn(visitor i2p.Hash, server netip.Addr) netip.Addr {
	for b := [4]byte{127, visitor[0], visitor[1], visitor[2]}; ; b[1] += 64 {
		if ip := netip.AddrFrom4(b); !trustedPrefix.Contains(ip) && ip != server && b != [4]byte{127, 255, 255, 255} {
			return ip
		}
	}
}

// LoopbackOf returns the IPv4 loopback address at which a host is reached, or zero. Only such a host can be reached
// from a LocalStandIn. It resolves no name.
func LoopbackOf(host string) netip.Addr {
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	ip, _ := netip.ParseAddr(host)
	ip = ip.Unmap()

	switch {
	case name == "localhost", ip == netip.IPv4Unspecified():
		return netip.AddrFrom4([4]byte{127, 0, 0, 1})
	case ip.Is4() && ip.IsLoopback():
		return ip
	}
	return netip.Addr{}
}

// trustedPrefix holds the addresses that servers treat as local: 127.0.0.1 and its neighbours, and
// Debian's 127.0.1.1.
var trustedPrefix = netip.MustParsePrefix("127.0.0.0/23")
