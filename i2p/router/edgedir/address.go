package edgedir

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/i2p/router/transport"
)

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// RandomPort returns a port for an edge, from within the range that i2pd itself chooses from.
func RandomPort() uint16 {
	const lowest, highest = 9151, 30777
	return lowest + rand.N[uint16](highest-lowest+1)
}

// FreePort returns a RandomPort that no program uses at host, if one can be found. An empty host
// means all addresses.
func FreePort(host string) (port uint16) {
	for range 100 {
		port = RandomPort()
		if isFree(net.JoinHostPort(host, strconv.Itoa(int(port)))) {
			break
		}
	}
	return port
}

func isFree(addr string) bool {
	tcp, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer tcp.Close()
	udp, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	defer udp.Close()
	return true
}

// choosePort is the advice for an i2pd that needs a fixed port. It names no number, because an edge
// publishes its port, and a common one would mark it.
const choosePort = "set port to a random number from 9151 to 30777"

// addLinkAddress is the advice for a link address that is missing or obsolete. It works whether or not the unit is active.
const addLinkAddress = "run systemctl reload-or-restart onelease-edge-address and systemctl enable onelease-edge-address, " +
	"or without the package onelease setup link-address at each boot"

// localAddress returns where the edge accepts NTCP2 connections from this machine, which has the
// local addresses. published are the hosts of its RouterInfo, and port is 0 if that has none.
func (e *Edge) localAddress(published, local []netip.Addr, port uint16) (netip.AddrPort, error) {
	port = cmp.Or(port, e.config.ntcp2Port())
	host, err := e.localHost(published, local, port)
	if err != nil {
		return netip.AddrPort{}, err
	}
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

// localHost returns an IPv4 address of this machine at which the edge accepts its connections.
func (e *Edge) localHost(published, local []netip.Addr, port uint16) (netip.Addr, error) {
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
	if linkaddr.Find(local).IsValid() {
		return e.linkHost(port), nil
	}
	for _, host := range local {
		if host.Is4() && transport.IsPublic(host) {
			return host, nil
		}
	}
	if e.Network() != publicNetwork && e.config.isOff("reservedrange") {
		return loopback, nil
	}
	return netip.Addr{}, &Finding{NoAddress, true, "this machine has no public address, and i2pd refuses connections from loopback and private ones", addLinkAddress}
}

// linkHost returns the address to connect to from the link address. A container's published port is
// reached at its bridge, since the runtimes do not translate connections to the loopback address.
func (e *Edge) linkHost(port uint16) netip.Addr {
	for _, bridge := range linkaddr.Bridges {
		if host := firstIPv4(bridge); host.IsValid() && e.listenerAt(port).inode == 0 {
			return host
		}
	}
	return loopback
}

// Source returns the address from which to connect to a result of Target: the link address if the edge
// would refuse the system's choice, and otherwise nothing. The link address is never used towards another machine.
func (e *Edge) Source(target *i2p.RouterInfo, local []netip.Addr) []netip.Addr {
	host := Endpoint(target).Addr()
	link := linkaddr.Find(local)
	isLocal := host.IsLoopback() || slices.Contains(local, host)
	if !link.IsValid() || !isLocal || transport.IsPublic(host) {
		return nil
	}
	return []netip.Addr{link}
}

// Endpoint returns the address in a result of Target.
func Endpoint(target *i2p.RouterInfo) netip.AddrPort {
	options := target.Addresses[0].Options
	host, _ := netip.ParseAddr(options["host"]) // Target has written it
	return netip.AddrPortFrom(host, parsePort(options["port"]))
}

// Exposure returns a warning if strangers can reach or recognise the machine through one of its addresses, or nil.
func Exposure(local []netip.Addr) *Finding {
	switch {
	case slices.Contains(local, linkaddr.Fixed):
		return &Finding{Exposed, false,
			"this machine has the fixed address " + linkaddr.Fixed.String() + ", through which strangers can make i2pd connect to its local services, and learn that it runs Onelease",
			"stop adding that address, and " + addLinkAddress}
	case linkaddr.IsVisible(linkaddr.Find(local)):
		return &Finding{Exposed, false, "the link address of release 0.7 is on the interface lo, where Java I2P publishes it and NetworkManager removes it", addLinkAddress}
	case linkaddr.Find(local).IsValid() && linkaddr.IsUnfiltered():
		return &Finding{Exposed, false, "the link address has lost its nftables filter, so neighbours can search for it",
			"run systemctl reload-or-restart onelease-edge-address, or without the package onelease setup link-address"}
	}
	return nil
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
