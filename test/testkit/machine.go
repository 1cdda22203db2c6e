package testkit

import (
	"flag"
	"net"
	"os"
	"runtime"
	"strconv"
	"testing"
)

// maxSocketParent is the length in bytes of the longest TMPDIR that SocketDir uses. A socket's whole path
// may have 107, and a plugin's sockets are several directories deep.
const maxSocketParent = 16

// SocketDir is like tb.TempDir, but returns a path that leaves room for Unix sockets, however long
// TMPDIR and the test's name are.
func SocketDir(tb testing.TB) string {
	tb.Helper()
	parent := os.TempDir()
	if len(parent) > maxSocketParent {
		parent = "/tmp"
	}

	dir, err := os.MkdirTemp(parent, "ol")
	Check(tb, err)
	tb.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			tb.Errorf("remove the test's directory: %v", err)
		}
	})
	return dir
}

// HasIPv6 reports whether the address ::1 exists. Many containers lack it.
func HasIPv6() bool {
	conn, err := net.ListenPacket("udp6", "[::1]:0")
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// overlappingTests is the least number of parallel tests that OverlapWaits allows.
const overlappingTests = 8

// OverlapWaits runs more parallel tests at a time than a small machine has cores. A package whose tests
// mostly wait calls it from an init function. The flag -parallel overrides it.
func OverlapWaits() {
	testing.Init()
	parallel := max(overlappingTests, runtime.GOMAXPROCS(0))
	if err := flag.Set("test.parallel", strconv.Itoa(parallel)); err != nil {
		panic(err)
	}
}
