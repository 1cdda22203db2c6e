package proxy

import (
	"fmt"
	"net/netip"
	"runtime"

	"github.com/onelease/onelease/i2p"
)

// checkUniqueLocal returns an error if UniqueLocal is set but the target cannot be reached from
// arbitrary addresses in 127.0.0.0/8.
func (p *proxy) checkUniqueLocal() error {
	if !p.UniqueLocal {
		return nil
	}
	host, _ := splitHost(p.target.address)
	ip, _ := netip.ParseAddr(host)
	switch {
	case p.target.network == "unix" || (host != "localhost" && !(ip.Is4() && ip.IsLoopback())):
		return fmt.Errorf("setting unique-local needs a target at an IPv4 loopback address, such as 127.0.0.1, not %q", p.Target)
	case runtime.GOOS != "linux":
		return fmt.Errorf("setting unique-local needs Linux: %s does not route all of 127.0.0.0/8", runtime.GOOS)
	}
	return nil
}

// trustedPrefix holds the addresses that servers treat as local: 127.0.0.1 and its neighbours, and
// Debian's 127.0.1.1.
var trustedPrefix = netip.MustParsePrefix("127.0.0.0/23")

// source returns the address from which a visitor reaches the target, or zero without UniqueLocal.
//
// As in i2pd, the address is 127 followed by the first three bytes of the visitor's hash. An
// attacker can generate a Destination for any such address in seconds. Unlike i2pd, source
// therefore never returns a trusted address, the target's own address, or the broadcast address,
// for which the kernel would substitute 127.0.0.1.
func (p *proxy) source(visitor *i2p.Addr) netip.Addr {
	if !p.UniqueLocal {
		return netip.Addr{}
	}
	b := [4]byte{127}
	if visitor != nil {
		copy(b[1:], visitor.Hash[:])
	}
	targetAddr, _ := netip.ParseAddrPort(p.target.address)
	for ; ; b[1] += 64 {
		if ip := netip.AddrFrom4(b); !trustedPrefix.Contains(ip) && ip != targetAddr.Addr() && b != [4]byte{127, 255, 255, 255} {
			return ip
		}
	}
}
