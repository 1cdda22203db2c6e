package replica

import (
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// stallTimeout is how long a request may make no progress.
	stallTimeout = 10 * time.Second
	// idleTimeout closes an accepted connection without data. Raft does nothing else while it waits for a snapshot's bytes.
	idleTimeout = 20 * time.Second

	// Written bytes may still be in buffers on their way. The response gets the time for them on the slowest line.
	maxBuffered = 4 << 20
	slowestRate = 16 << 10 // bytes per second
	writeStep   = 32 << 10
)

// A dialedConn turns the deadline of a request into a limit for the time without progress, so that a slow line can carry
// a request of any size.
type dialedConn struct {
	net.Conn
	wantID string // of the member at the other end; any if empty

	mu         sync.Mutex
	isCanceled bool // the deadline has been set to the past
	unanswered int  // the bytes written since the deadline was set
}

func (c *dialedConn) SetDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.isCanceled = !t.IsZero() && t.Before(time.Now())
	c.unanswered = 0
	return c.Conn.SetDeadline(t)
}

// extend sets the deadline for a read, or for a write of some bytes.
func (c *dialedConn) extend(written int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.unanswered = min(c.unanswered+written, maxBuffered)
	if !c.isCanceled {
		transit := time.Duration(c.unanswered) * time.Second / slowestRate
		_ = c.Conn.SetDeadline(time.Now().Add(stallTimeout + transit)) // the read or write reports a closed connection
	}
}

func (c *dialedConn) Read(b []byte) (int, error) {
	c.extend(0)
	return c.Conn.Read(b)
}

func (c *dialedConn) Write(b []byte) (written int, err error) {
	for part := range slices.Chunk(b, writeStep) {
		c.extend(len(part))
		n, err := c.Conn.Write(part)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// An idleListener accepts connections whose reads fail after idleTimeout.
type idleListener struct{ net.Listener }

func (l idleListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return idleConn{conn}, nil
}

type idleConn struct{ net.Conn }

func (c idleConn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(idleTimeout)) // Read reports a closed connection
	return c.Conn.Read(b)
}
