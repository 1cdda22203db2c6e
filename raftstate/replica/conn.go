package replica

import (
	"io"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// stallTimeout is how long a request may make no progress.
	stallTimeout = 10 * time.Second
	// snapshotTimeout limits the wait for a snapshot's next bytes, during which Raft does nothing else.
	snapshotTimeout = 20 * time.Second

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

// A listener knows its open connections. It leaves idle ones open: they are in another member's pool, whose next request
// would fail.
type listener struct {
	net.Listener
	conns sync.Map // with keys of *acceptedConn
}

func (l *listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	accepted := &acceptedConn{Conn: conn, listener: l}
	l.conns.Store(accepted, nil)
	return accepted, nil
}

func (l *listener) closeConns() {
	for conn := range l.conns.Range {
		conn.(*acceptedConn).Close()
	}
}

type acceptedConn struct {
	net.Conn
	listener *listener
}

func (c *acceptedConn) Close() error {
	c.listener.conns.Delete(c)
	return c.Conn.Close()
}

// A snapshotReader ends a read after snapshotTimeout. It closes all connections, since Raft does not tell which one it reads.
type snapshotReader struct {
	io.Reader
	listener *listener
}

func (r snapshotReader) Read(b []byte) (int, error) {
	timer := time.AfterFunc(snapshotTimeout, r.listener.closeConns)
	defer timer.Stop()
	return r.Reader.Read(b)
}
