//go:build !linux

package testkit

import (
	"net"
	"testing"
)

// reservePort returns a port that is free now. Other systems do not let two sockets share it.
func reservePort(testing.TB) (int, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	return ln.Addr().(*net.TCPAddr).Port, ln.Close()
}
