package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
)

// resolveTimeout limits the lookup of the target's name at startup. The names of loopback are in a local file.
const resolveTimeout = 2 * time.Second

// demandsUniqueLocal reports whether the operator has ruled out connections from this host's own address.
func (s *Service) demandsUniqueLocal() bool { return s.UniqueLocal != nil && *s.UniqueLocal }

// declinesUniqueLocal reports whether the settings ask for connections from this host's own address. A PROXY header
// already names the visitor, and servers such as gunicorn accept it only from 127.0.0.1.
func (s *Service) declinesUniqueLocal() bool {
	if s.UniqueLocal != nil {
		return !*s.UniqueLocal
	}
	return s.ProxyProtocol != ""
}

// checkUniqueLocal returns an error if UniqueLocal is true but the target cannot be reached from
// arbitrary addresses in 127.0.0.0/8.
func (p *proxy) checkUniqueLocal() error {
	host, _ := splitHost(p.target.address)
	switch {
	case !p.demandsUniqueLocal():
	case p.target.network == "unix" || !admission.LoopbackOf(host).IsValid():
		return fmt.Errorf("setting unique-local needs a target at an IPv4 loopback address, such as 127.0.0.1, not %q", p.Target)
	case runtime.GOOS != "linux":
		return fmt.Errorf("setting unique-local needs Linux: %s does not route all of 127.0.0.0/8", runtime.GOOS)
	}
	return nil
}

// findLoopback returns the target's address if each visitor is to reach it from an address of its own, and otherwise zero.
func (p *proxy) findLoopback(ctx context.Context) netip.AddrPort {
	if p.declinesUniqueLocal() || p.target.network == "unix" || runtime.GOOS != "linux" {
		return netip.AddrPort{}
	}

	host, service := splitHost(p.target.address)
	ip := admission.LoopbackOf(host)
	if p.dialSocket == nil && !p.demandsUniqueLocal() {
		if !ip.IsValid() {
			ip = resolveLoopback(ctx, host)
		}
		if !ip.IsValid() || !hasWholeLoopback() {
			return netip.AddrPort{}
		}
	}
	port, _ := strconv.ParseUint(service, 10, 16) // parseTarget has checked it
	return netip.AddrPortFrom(ip, uint16(port))
}

// resolveLoopback returns the IPv4 loopback address of a name, such as the machine's own, or zero.
func resolveLoopback(ctx context.Context, host string) netip.Addr {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()

	all, _ := net.DefaultResolver.LookupNetIP(ctx, "ip4", host) // the first connection reports a failure
	for _, ip := range all {
		if ip.IsLoopback() {
			return ip.Unmap()
		}
	}
	return netip.Addr{}
}

// hasWholeLoopback reports whether all of 127.0.0.0/8 is local. Some sandboxes have only 127.0.0.1.
func hasWholeLoopback() bool {
	conn, err := net.ListenPacket("udp4", "127.64.0.1:0")
	if err == nil {
		conn.Close()
	}
	return !errors.Is(err, syscall.EADDRNOTAVAIL)
}

// source returns the address from which a visitor reaches the target, or zero for any.
func (p *proxy) source(visitor *i2p.Addr) netip.Addr {
	if !p.loopback.IsValid() {
		return netip.Addr{}
	}
	var hash i2p.Hash
	if visitor != nil {
		hash = visitor.Hash
	}
	return admission.LocalStandIn(hash, p.loopback.Addr())
}

// dialWith opens a socket to the target. A name such as localhost may also mean ::1, which has no address for each
// visitor, and so is tried only if nothing listens on IPv4.
func (p *proxy) dialWith(ctx context.Context, dialer net.Dialer) (net.Conn, error) {
	switch {
	case p.dialSocket != nil:
		return p.dialSocket(ctx, p.target.network, p.target.address)
	case !p.loopback.IsValid():
		return dialer.DialContext(ctx, p.target.network, p.target.address)
	}

	conn, err := dialer.DialContext(ctx, p.target.network, p.loopback.String())
	if !errors.Is(err, syscall.ECONNREFUSED) || p.demandsUniqueLocal() {
		return conn, err
	}

	dialer.LocalAddr = nil
	if conn, err := dialer.DialContext(ctx, p.target.network+"6", p.target.address); err == nil {
		return conn, nil
	}
	return nil, err
}

// noteSource logs the first connection from ::1, unless the operator has chosen that.
func (p *proxy) noteSource(conn net.Conn) {
	local, ok := conn.LocalAddr().(interface{ AddrPort() netip.AddrPort })
	if !ok || p.declinesUniqueLocal() || local.AddrPort().Addr() != netip.IPv6Loopback() {
		return
	}
	if !p.warnedOfSource.Swap(true) {
		p.health.log.Warn("visitors reach the target from ::1, which it may trust; move it to 127.0.0.1, or set unique-local = false")
	}
}
