//go:build !linux

package i2pd

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/onelease/onelease/test/testkit/panictest"
)

// Main runs a package's tests. Real routers need Linux network namespaces, so the tests that need
// them cannot run on this platform.
func Main(m *testing.M) int {
	setup = errors.New("isolated network namespaces need Linux")
	return panictest.Run(m)
}

func addAddress(int, netip.Addr) error { return setup }
