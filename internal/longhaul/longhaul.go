// Package longhaul prepares the TCP connections that carry visitors' packets between an operator's
// machines.
//
// TCP's usual congestion control treats every loss as congestion. At a round trip of 100 ms, 1 %
// loss limits a connection to about 180 kB/s, which all visitors would have to share. BBR follows
// the measured bandwidth instead. It is chosen by the sender alone, so the other machine may run
// any release.
//
// Connections to other I2P routers must not use this package, because it would set them apart.
package longhaul

import (
	"context"
	"net"
)

// Dial connects to a TCP address, and applies Tune.
func Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err == nil {
		Tune(conn)
	}
	return conn, err
}

// Listen listens at a TCP address, and applies Tune to each connection.
func Listen(addr string) (net.Listener, error) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	return listener{ln}, nil
}

type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		Tune(conn)
	}
	return conn, err
}

// Tune selects BBR if conn is a TCP connection to another machine. If the system lacks BBR, the
// connection keeps its default; see Check. Tune also keeps the kernel's queue of unsent data short, because
// a heartbeat cannot overtake that.
func Tune(conn net.Conn) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}
	if remote, ok := tcp.RemoteAddr().(*net.TCPAddr); !ok || remote.IP.IsLoopback() {
		return
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = selectBBR(fd)
			limitUnsent(fd)
		})
	}
}
