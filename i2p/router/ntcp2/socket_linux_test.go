package ntcp2

import (
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/testkit"
)

// TestKernelWaitsForLocalPeer checks that the kernel does not close the session of a paused edge.
// The next handshake would time out, and i2pd would refuse our address for half a minute after it.
func TestKernelWaitsForLocalPeer(t *testing.T) {
	listener := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	for local, want := range map[bool]time.Duration{false: writeTimeout, true: 0} {
		conn := testkit.Must(net.Dial("tcp", listener.Addr().String())).(*net.TCPConn)
		defer conn.Close()
		(&Transport{cfg: Config{Local: local}}).newSession(conn)
		var ms int
		testkit.Check(t, testkit.Must(conn.SyscallConn()).Control(func(fd uintptr) {
			ms = testkit.Must(unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT))
		}))
		if got := time.Duration(ms) * time.Millisecond; got != want {
			t.Errorf("TCP_USER_TIMEOUT with Local = %t is %v, want %v", local, got, want)
		}
	}
}
