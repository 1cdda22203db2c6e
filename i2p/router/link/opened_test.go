package link

import (
	"context"
	"net"
	"testing"

	"github.com/onelease/onelease/i2p"
)

// TestOpenedAndLost checks that a session that the router has opened is returned even if it has
// closed in the meantime. Its user has already been notified of tunnels, and learns from Done that
// they are lost.
func TestOpenedAndLost(t *testing.T) {
	for range 50 {
		clientConn, routerConn := net.Pipe()
		router, conn := newWire(routerConn), NewConn(clientConn)
		s := &Session{conn: conn, opened: make(chan openReply, 1), done: make(chan struct{})}
		s.opened <- openReply{Version: version, Router: make([]byte, i2p.HashSize)}
		s.end(ErrSilent)
		if err := s.open(context.Background()); err != nil {
			t.Fatalf("open: %v", err)
		}
		go router.close()
		conn.Close()
	}
}
