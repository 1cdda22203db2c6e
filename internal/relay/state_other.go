//go:build !linux

package relay

import "net"

func isDisconnected(*net.TCPConn) bool { return false }
