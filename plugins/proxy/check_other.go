//go:build !linux

package proxy

import "syscall"

// delayAck does nothing: only Linux can hold back the last packet of the TCP handshake.
func delayAck(_, _ string, _ syscall.RawConn) error { return nil }
