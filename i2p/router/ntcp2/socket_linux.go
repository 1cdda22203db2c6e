package ntcp2

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// maxUnsent bounds the data that waits in the kernel, where it cannot expire. It is not the size of
// the send buffer: data in flight does not count.
const maxUnsent = 64 << 10

// freeBind lets a socket bind to an address that the machine does not have yet.
func freeBind(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
}

// boundUnsent limits how much data waits in the kernel, and for how long. Without the timeout, a
// session broken by an address change would keep accepting messages for 15 minutes. The timeout also
// closes the session of a peer that is paused; 0 means none.
func boundUnsent(conn net.Conn, timeout time.Duration) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) {
				unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent)
				unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
			})
		}
	}
}
