package edgedir

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"

	"github.com/onelease/onelease/i2p/router/transport"
)

// RandomPort returns a port for an edge, from within the range that i2pd itself chooses from.
func RandomPort() uint16 {
	const lowest, highest = 9151, 30777
	return lowest + rand.N[uint16](highest-lowest+1)
}

// choosePort is the advice for an i2pd that needs a fixed port. It names no number, because an edge
// publishes its port, and a common one would mark it.
const choosePort = "set port to a random number from 9151 to 30777"

// localAddress returns where the edge accepts NTCP2 connections from this machine, which has the
// local addresses. published are the hosts of its RouterInfo, and port is 0 if that has none.
func (e *Edge) localAddress(published, local []netip.Addr, port uint16) (netip.AddrPort, error) {
	host, err := e.localHost(published, local)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port = cmp.Or(port, e.config.ntcp2Port())
	switch {
	case port != 0:
		return netip.AddrPortFrom(host, port), nil
	case e.ConfigErr != nil:
		return netip.AddrPort{}, &Finding{NoAddress, true, "the edge is firewalled and does not publish its port, and its " + configFile + " cannot be read: " + e.ConfigErr.Error(),
			"link the file that i2pd uses into " + e.Dir + ", or create it there; if it has no port, " + choosePort + " and restart i2pd; or give --edge-address"}
	}
	return netip.AddrPort{}, &Finding{NoAddress, true, "the edge is firewalled and does not publish its port",
		choosePort + " in " + e.ConfigFile + " and restart i2pd, or give --edge-address"}
}

// localHost returns an IPv4 address of this machine from which the edge accepts connections.
func (e *Edge) localHost(published, local []netip.Addr) (netip.Addr, error) {
	if key, bound := e.boundHost(); key != "" {
		isLocal := slices.Contains(local, bound) || bound.IsLoopback()
		if isLocal && e.AcceptsSource(bound) {
			return bound, nil
		}
		return netip.Addr{}, &Finding{NoAddress, true,
			fmt.Sprintf("%s = %.60s binds the edge to no public address of this machine, and i2pd refuses connections from loopback and private ones", key, e.config[key]),
			"remove that setting and restart i2pd, or use its I2CP port instead, as in --router NAME=127.0.0.1:7654"}
	}
	for _, host := range published {
		if host.IsLoopback() || (slices.Contains(local, host) && e.AcceptsSource(host)) {
			return host, nil
		}
	}
	if slices.Contains(local, LinkAddress) {
		return LinkAddress, nil
	}
	for _, host := range local {
		if host.Is4() && transport.IsPublic(host) {
			return host, nil
		}
	}
	if e.Network() != publicNetwork && e.config.isOff("reservedrange") {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil
	}
	return netip.Addr{}, &Finding{NoAddress, true, "this machine has no public address, and i2pd refuses connections from loopback and private ones",
		"run systemctl enable --now onelease-edge-address, or ip address add " + LinkAddress.String() + "/32 dev lo scope host (which neighbours on your LAN can see)"}
}

// AcceptsSource reports whether the edge accepts connections from an address.
func (e *Edge) AcceptsSource(a netip.Addr) bool {
	return transport.IsPublic(a) || e.config.isOff("reservedrange")
}

// boundHost returns the setting that restricts the edge to one IPv4 address, or "" if it listens on
// all. The address is invalid if this machine does not have the interface.
func (e *Edge) boundHost() (key string, host netip.Addr) {
	if text, set := e.config["address4"]; set { // even an empty value overrides ifname
		host, _ = netip.ParseAddr(text)
		if text == "" || host.IsUnspecified() {
			return "", netip.Addr{}
		}
		return "address4", host
	}
	for _, key := range []string{"ifname4", "ifname"} {
		if name := e.config[key]; name != "" {
			return key, firstIPv4(name)
		}
	}
	return "", netip.Addr{}
}

// firstIPv4 returns the first IPv4 address of an interface, or the zero Addr.
func firstIPv4(name string) netip.Addr {
	device, err := net.InterfaceByName(name)
	if err != nil {
		return netip.Addr{}
	}
	addresses, _ := device.Addrs() // an error leaves no addresses
	for _, a := range addresses {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().Is4() {
			return prefix.Addr()
		}
	}
	return netip.Addr{}
}
