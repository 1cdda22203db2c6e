//go:build !linux

package i2cp

import "net"

// quickAck returns conn unchanged. TCP_QUICKACK is specific to Linux.
func quickAck(conn net.Conn) net.Conn { return conn }
