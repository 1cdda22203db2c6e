// Package linkaddr manages the link address: the source of a router's connection to its edge on a machine
// behind a NAT. i2pd refuses loopback and private sources, so that machine needs an address that looks public.
//
//	err := linkaddr.Add(ctx) // needs CAP_NET_ADMIN, ip and nft
//	source := linkaddr.Find(localAddresses)
//
// i2pd also dials any such address at a stranger's request. The link address is therefore random, is stored
// nowhere, and accepts no connection. It is a local route, since other programs publish or remove the addresses
// of interfaces. DESIGN.md gives the reasons.
//
// This package is unsupported: any release may change, move or delete it.
package linkaddr

import (
	"crypto/rand"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Fixed is the link address that every machine had until release 0.6.
var Fixed = netip.MustParseAddr("192.175.48.201")

// blocks are the first octets of link addresses. These /8 networks belong to the US Department of Defense,
// which keeps them almost empty. They are ordinary unicast space, so i2pd has no reason to reserve them.
var blocks = [...]byte{7, 11, 21, 22, 26, 28, 29, 33}

// random returns one of 2^27 addresses.
func random() netip.Addr {
	var b [4]byte
	rand.Read(b[:])
	b[0] = blocks[int(b[0])%len(blocks)]
	return netip.AddrFrom4(b)
}

func isRandom(a netip.Addr) bool { return a.Is4() && slices.Contains(blocks[:], a.As4()[0]) }

// Is reports whether a can be a link address.
func Is(a netip.Addr) bool { return a == Fixed || isRandom(a) }

// Find returns the link address among a machine's addresses, preferably the first random one, or the zero Addr.
func Find(local []netip.Addr) netip.Addr {
	if i := slices.IndexFunc(local, isRandom); i >= 0 {
		return local[i]
	}
	if slices.Contains(local, Fixed) {
		return Fixed
	}
	return netip.Addr{}
}

// probeTimeout is how long IsUnfiltered waits for a datagram, which the loopback interface delivers during the write.
const probeTimeout = 50 * time.Millisecond

// IsUnfiltered reports whether the result of Routed has lost its filter. It needs no privileges: it sends
// itself a datagram, which the filter would drop.
func IsUnfiltered() bool {
	a, _ := Routed() // an error leaves no address
	if !a.IsValid() {
		return false
	}
	conn, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, 0)))
	if err != nil {
		return false
	}
	defer conn.Close()

	probe := []byte{0}
	if _, err := conn.WriteTo(probe, conn.LocalAddr()); err != nil {
		return false
	}
	conn.SetReadDeadline(time.Now().Add(probeTimeout))
	_, err = conn.Read(probe)
	return err == nil
}

// IsVisible reports whether a is the link address of release 0.7, which other programs find on the loopback
// interface. A provider or VPN that uses the same blocks has another interface.
func IsVisible(a netip.Addr) bool {
	if !isRandom(a) {
		return false
	}
	lo, err := net.InterfaceByName("lo")
	if err != nil {
		return false
	}
	addresses, _ := lo.Addrs() // an error leaves no addresses
	return slices.ContainsFunc(addresses, func(other net.Addr) bool { return other.String() == a.String()+"/32" })
}
