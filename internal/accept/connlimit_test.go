package accept

import (
	"net"
	"testing"
)

// TestLobbyIsFair checks that a flooding host evicts its own connections, not those of other hosts.
func TestLobbyIsFair(t *testing.T) {
	var l Limiter
	quiet := &fakeConn{host: "192.0.2.1"}
	l.Add(quiet)
	var flood []*fakeConn
	for range 2 * MaxUnauthenticated {
		conn := &fakeConn{host: "192.0.2.2"}
		flood = append(flood, conn)
		l.Add(conn)
	}
	if quiet.closed || !flood[0].closed || flood[len(flood)-1].closed {
		t.Errorf("closed: quiet connection %v, oldest flood connection %v, newest flood connection %v; want false, true, false", quiet.closed, flood[0].closed, flood[len(flood)-1].closed)
	}
	l.Remove(quiet)
	if l.Len() != MaxUnauthenticated-1 {
		t.Errorf("Len = %d, want %d", l.Len(), MaxUnauthenticated-1)
	}
}

type fakeConn struct {
	net.Conn
	host   string
	closed bool
}

func (c *fakeConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.host), Port: 1} }
func (c *fakeConn) Close() error         { c.closed = true; return nil }
