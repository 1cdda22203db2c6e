package proxy

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"

	"github.com/pires/go-proxyproto"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
)

var proxyProtocolVersions = map[string]byte{"v1": 1, "v2": 2}

func (p *proxy) checkProxyProtocol() error {
	switch {
	case p.ProxyProtocol == "":
	case proxyProtocolVersions[p.ProxyProtocol] == 0:
		return fmt.Errorf("setting proxy-protocol is %.20q: want \"v1\" or \"v2\"", p.ProxyProtocol)
	case p.target.http:
		return fmt.Errorf("setting proxy-protocol is for TCP: an HTTP target gets the address from headers = [%q]", "X-Real-IP: {ip}")
	case p.target.network == "udp":
		return fmt.Errorf("setting proxy-protocol is for TCP, not for %q: remove it", p.Target)
	}
	return nil
}

// announce sends the PROXY header for a stream, if the settings ask for one. If stream is nil, the
// header says that the connection is the proxy's own.
func (p *proxy) announce(to, stream net.Conn) error {
	if p.ProxyProtocol == "" {
		return nil
	}
	var source, destination net.Addr
	if stream != nil {
		source, destination = derivedAddr(stream.RemoteAddr()), derivedAddr(stream.LocalAddr())
	}
	_, err := proxyproto.HeaderProxyFromAddrs(proxyProtocolVersions[p.ProxyProtocol], source, destination).WriteTo(to)
	return err
}

// standInPort replaces I2P's port 0, which servers such as Dovecot refuse.
const standInPort = 65535

func derivedAddr(addr net.Addr) *net.TCPAddr {
	a, ok := addr.(*i2p.Addr)
	if !ok {
		a = new(i2p.Addr)
	}
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(admission.StandIn(a.Hash), cmp.Or(a.Port, standInPort)))
}
