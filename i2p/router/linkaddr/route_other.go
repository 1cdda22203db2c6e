//go:build !linux

package linkaddr

import "net/netip"

// Routed returns the zero Addr, since only Linux can have a link address.
func Routed() (netip.Addr, error) { return netip.Addr{}, nil }
