package testkit

import (
	"net"
	"testing"
)

// ReserveAddr returns a TCP address on the loopback that refuses connections until the test, or a
// program that it starts, listens there. On Linux the kernel gives the port to nobody else until the
// test ends, not even while that program restarts. Prefer port 0 where the listener can report its address.
func ReserveAddr(tb testing.TB) string {
	tb.Helper()
	port, err := reservePort(tb)
	Check(tb, err)
	return (&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}).String()
}
