//go:build !linux

package ntcp2

import (
	"net"
	"syscall"
	"time"
)

// These functions are no-ops on this platform; see socket_linux.go.
func boundUnsent(net.Conn, time.Duration) {}

func freeBind(_, _ string, _ syscall.RawConn) error { return nil }
