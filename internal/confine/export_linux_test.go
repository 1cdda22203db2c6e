package confine

import (
	"fmt"
	"testing"

	"golang.org/x/sys/unix"
)

// WithEachVersion runs a test with each version of Landlock that has brought a change for a View, and that the
// kernel has. Version 8 is the last one without sockets.
func WithEachVersion(t *testing.T, test func(*testing.T)) {
	kernel := version
	defer func() { version = kernel }()
	for _, v := range []int{minVersion, truncateVersion, socketsVersion - 1, socketsVersion} {
		if v <= kernel() {
			version = func() int { return v }
			t.Run(fmt.Sprint("version ", v), test)
		}
	}
}

// OpenPeer lets a test name a PID that has passed to another process.
var OpenPeer = openPeer

// WithoutPeerPidfd imitates a kernel before Linux 6.5 until the test ends.
func WithoutPeerPidfd(t *testing.T) {
	kernel := peerPidfd
	t.Cleanup(func() { peerPidfd = kernel })
	peerPidfd = func(int) (int, error) { return 0, unix.ENOPROTOOPT }
}
