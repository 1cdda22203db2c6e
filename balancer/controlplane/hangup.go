package controlplane

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
)

// A hangUpWatch notices whether the other side ends a connection that it has accepted. gRPC reports that only as text.
// A balancer does so if a handshake exceeds handshakeTimeout, as it can on a busy machine.
type hangUpWatch struct {
	dial   DialFunc
	hungUp atomic.Bool
}

// Dial is a DialFunc.
func (w *hangUpWatch) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := w.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &watchedConn{conn, w}, nil
}

// record ignores the errors that follow a Close on this side.
func (w *hangUpWatch) record(err error) {
	if err != nil && !errors.Is(err, net.ErrClosed) {
		w.hungUp.Store(true)
	}
}

type watchedConn struct {
	net.Conn
	watch *hangUpWatch
}

func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.watch.record(err)
	return n, err
}

func (c *watchedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.watch.record(err)
	return n, err
}
