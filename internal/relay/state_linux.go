package relay

import (
	"net"
	"syscall"
)

// isDisconnected reports whether conn has failed, or is closed in both directions.
func isDisconnected(conn *net.TCPConn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return true
	}

	var peerErr error
	err = raw.Control(func(fd uintptr) { _, peerErr = syscall.Getpeername(int(fd)) })
	return err != nil || peerErr != nil
}
