package proxy

import "syscall"

// delayAck makes the kernel hold back the last packet of the TCP handshake for 200 ms.
func delayAck(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_QUICKACK, 0) // otherwise the server merely sees the connection
	})
}
