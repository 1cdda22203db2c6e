// Package routerenv abstracts the machine that a router runs on: its sockets, wall clock and
// network interfaces. Package netsim has the only other implementation.
//
// This package is unsupported: any release may change, move or delete it.
package routerenv

import (
	"cmp"
	"net"
	"net/netip"
	"time"

	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/transport"
)

// A Machine is the environment in which a router runs.
type Machine interface {
	NewTransport(ntcp2.Config) (transport.Transport, error)
	// Now reads the wall clock, which may be wrong or jump. It has no monotonic reading.
	Now() time.Time
	// Addresses returns the machine's IP addresses, without loopback and link-local ones.
	Addresses() ([]netip.Addr, error)
}

// System is the real machine.
type System struct{}

// NewTransport calls ntcp2.New.
func (System) NewTransport(c ntcp2.Config) (transport.Transport, error) {
	t, err := ntcp2.New(c)
	if err != nil {
		return nil, err
	}
	return t, nil
}

// Now implements Machine.
func (System) Now() time.Time { return time.Now().Round(0) }

// Addresses implements Machine. The link address, which no interface has, comes first.
func (System) Addresses() (all []netip.Addr, err error) {
	link, linkErr := linkaddr.Routed()
	if link.IsValid() {
		all = append(all, link)
	}
	addresses, err := net.InterfaceAddrs()
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			all = append(all, p.Addr())
		}
	}
	return all, cmp.Or(err, linkErr)
}

var _ Machine = System{}
