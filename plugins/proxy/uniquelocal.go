package proxy

import (
	"fmt"
	"net/netip"
	"runtime"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/protocol/admission"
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

// source returns the address from which a visitor reaches the target, or zero without UniqueLocal.
func (p *proxy) source(visitor *i2p.Addr) netip.Addr {
	if !p.UniqueLocal {
		return netip.Addr{}
	}
	var hash i2p.Hash
	if visitor != nil {
		hash = visitor.Hash
	}
	targetAddr, _ := netip.ParseAddrPort(p.target.address)
	return admission.LocalStandIn(hash, targetAddr.Addr())
}
