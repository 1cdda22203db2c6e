// Package freeport reserves TCP ports for programs whose address must be known before they start. Where a listener
// can report its address, port 0 is simpler.
//
//	addr, release, err := freeport.Reserve()
package freeport

import "net"

// Reserve returns an address on the loopback that refuses connections until a program listens there. On Linux the
// kernel gives the port to nobody else before release is called, not even while that program restarts.
func Reserve() (addr string, release func(), err error) {
	port, release, err := reserve()
	if err != nil {
		return "", nil, err
	}
	return (&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}).String(), release, nil
}
