// Package rawio reads and writes sockets without notifying the Go scheduler of each system call.
//
// Go's sockets never block in the kernel, but package net makes each system call as if it might
// block. In an otherwise idle process, such a call wakes the runtime's monitor thread, which then
// polls every 20 µs for a millisecond or more. A router that forwards a burst every few
// milliseconds spends more time on this polling than on encryption.
package rawio

import "net"

// Conn returns a connection that behaves like conn, with only the methods of net.Conn. It returns
// conn itself if conn is not a TCP or Unix socket, on systems other than Linux, and under the race
// detector, which derives the order of events from ordinary system calls.
func Conn(conn net.Conn) net.Conn { return wrap(conn) }

// Listener applies Conn to the connections of ln.
func Listener(ln net.Listener) net.Listener { return listener{ln} }

type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return wrap(conn), err
}
