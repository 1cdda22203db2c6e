//go:build !linux

package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync/atomic"
)

// These ports lie below those that systems give to outgoing connections, and above the usual ones of I2P.
const firstPort, portCount = 8200, 1800

var (
	offset   = rand.Uint32N(portCount) // keeps concurrent processes apart
	attempts atomic.Uint32
)

// reserve returns a port that is free now, and that the kernel will not choose. Other systems do not let two
// sockets share a port.
func reserve() (port int, release func(), err error) {
	for range portCount {
		port = firstPort + int((offset+attempts.Add(1))%portCount)
		var ln net.Listener
		ln, err = net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err == nil {
			return port, func() {}, ln.Close()
		}
	}
	return 0, nil, err
}
