//go:build !linux

package freeport

import "net"

// reserve returns a port that is free now. Other systems do not let two sockets share it.
func reserve() (port int, release func(), err error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, nil, err
	}
	return ln.Addr().(*net.TCPAddr).Port, func() {}, ln.Close()
}
