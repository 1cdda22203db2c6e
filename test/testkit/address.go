package testkit

import (
	"testing"

	"github.com/onelease/onelease/internal/freeport"
)

// ReserveAddr returns a TCP address on the loopback that refuses connections until the test, or a
// program that it starts, listens there. On Linux the kernel gives the port to nobody else until the
// test ends, not even while that program restarts. Prefer port 0 where the listener can report its address.
func ReserveAddr(tb testing.TB) string {
	tb.Helper()
	addr, release, err := freeport.Reserve()
	Check(tb, err)
	tb.Cleanup(release)
	return addr
}
