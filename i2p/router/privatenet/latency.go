package privatenet

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/router/ntcp2"
)

// slowSockets are TCP sockets that delay everything that is written to them.
type slowSockets struct{ delay time.Duration }

func (s slowSockets) Listen(at netip.AddrPort) (net.Listener, error) {
	ln, err := net.Listen("tcp", at.String())
	if err != nil {
		return nil, err
	}
	return slowListener{ln, s.delay}, nil
}

func (s slowSockets) Dial(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	var dialer net.Dialer
	if from.IsValid() {
		dialer.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))
	}
	conn, err := dialer.DialContext(ctx, "tcp", to.String())
	if err != nil {
		return nil, err
	}
	return newSlowConn(conn, s.delay), nil
}

type slowListener struct {
	net.Listener
	delay time.Duration
}

func (l slowListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return newSlowConn(conn, l.delay), nil
}

// maxInFlight is the number of writes that a slowConn holds before Write blocks.
const maxInFlight = 1024

// A slowConn delays its writes. Close drops those that are not yet due.
type slowConn struct {
	net.Conn
	delay    time.Duration
	inFlight chan segment
	closed   chan struct{}
	close    func() error
}

type segment struct {
	data []byte
	due  time.Time
}

func newSlowConn(conn net.Conn, delay time.Duration) *slowConn {
	c := &slowConn{Conn: conn, delay: delay, inFlight: make(chan segment, maxInFlight), closed: make(chan struct{})}
	c.close = sync.OnceValue(func() error {
		close(c.closed)
		return conn.Close()
	})
	go c.deliver()
	return c
}

func (c *slowConn) Write(b []byte) (int, error) {
	select {
	case c.inFlight <- segment{bytes.Clone(b), time.Now().Add(c.delay)}:
		return len(b), nil
	case <-c.closed:
		return 0, net.ErrClosed
	}
}

func (c *slowConn) Close() error { return c.close() }

func (c *slowConn) deliver() {
	defer c.Close()
	for {
		var s segment
		select {
		case s = <-c.inFlight:
		case <-c.closed:
			return
		}
		select {
		case <-time.After(time.Until(s.due)):
		case <-c.closed:
			return
		}
		if _, err := c.Conn.Write(s.data); err != nil {
			return
		}
	}
}

var _ ntcp2.Sockets = slowSockets{}
