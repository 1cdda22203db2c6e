//go:build !linux

package rawio

import "net"

// QuickAck returns a function that does nothing: only Linux has the option.
func QuickAck(net.Conn) func() { return func() {} }
