package memconn

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"

	"github.com/onelease/onelease/internal/syncs"
)

// backlog is the number of connections that may wait for Accept.
const backlog = 128

// A Listener accepts the connections created by its Dial method.
type Listener struct {
	name      Addr
	pending   chan net.Conn
	closeOnce sync.Once
	closed    chan struct{}
}

// Listen returns a Listener. The name is used only in messages.
func Listen(name string) *Listener {
	return &Listener{name: Addr(name), pending: make(chan net.Conn, backlog), closed: make(chan struct{})}
}

// Dial connects to the Listener. It fails with ECONNREFUSED if the Listener is closed, and blocks
// while the backlog is full.
func (l *Listener) Dial(ctx context.Context) (net.Conn, error) {
	client, server := Pair(string(l.name))
	if err := l.Hand(ctx, server); err != nil {
		return nil, err
	}
	return client, nil
}

// Hand queues an existing connection for Accept. If it fails, the caller still owns conn.
func (l *Listener) Hand(ctx context.Context, conn net.Conn) error {
	if syncs.IsClosed(l.closed) {
		return fmt.Errorf("dial %s: %w", l.name, syscall.ECONNREFUSED)
	}
	select {
	case l.pending <- conn:
		l.resetIfClosed() // Close may have run concurrently
		return nil
	case <-l.closed:
		return fmt.Errorf("dial %s: %w", l.name, syscall.ECONNREFUSED)
	case <-ctx.Done():
		return fmt.Errorf("dial %s: %w", l.name, context.Cause(ctx))
	}
}

// Accept waits for a connection. It fails with net.ErrClosed after Close.
func (l *Listener) Accept() (net.Conn, error) {
	if syncs.IsClosed(l.closed) {
		return nil, fmt.Errorf("accept on %s: %w", l.name, net.ErrClosed)
	}
	select {
	case c := <-l.pending:
		return c, nil
	case <-l.closed:
		return nil, fmt.Errorf("accept on %s: %w", l.name, net.ErrClosed)
	}
}

// Close closes the Listener and resets the connections in the backlog. Accepted connections are
// unaffected.
func (l *Listener) Close() error {
	l.closeOnce.Do(func() { close(l.closed) })
	l.resetIfClosed()
	return nil
}

func (l *Listener) resetIfClosed() {
	for {
		select {
		case <-l.closed:
		default:
			return
		}
		select {
		case c := <-l.pending:
			if mc, ok := c.(*Conn); ok {
				mc.Reset()
			} else {
				c.Close()
			}
		default:
			return
		}
	}
}

// Addr returns the Listener's name.
func (l *Listener) Addr() net.Addr { return l.name }

var _ net.Listener = (*Listener)(nil)
