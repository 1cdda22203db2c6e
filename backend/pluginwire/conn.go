package pluginwire

import (
	"bufio"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A Conn is either end of a stream carried over a connection to the data socket. It behaves like a
// *streaming.Stream, with one difference: if a deadline, Close or Reset interrupts a Write in the
// middle of a frame, the other end receives either the rest of the frame from the next Write, or a
// reset.
//
// A Conn is safe for concurrent use once the handshake is complete. The methods in handshake.go
// must be called first, sequentially.
type Conn struct {
	raw           net.Conn
	local, remote *i2p.Addr
	releaseOnce   sync.Once
	done          chan struct{} // closed when raw is closed
	onDone        func()

	rmu           sync.Mutex // held by a Read
	reader        *bufio.Reader
	dataRemaining int // unread bytes of the current DATA frame

	wmu         sync.Mutex // held by a Write
	writeErr    error      // permanent write error
	header      [headerSize]byte
	headerLeft  int         // unwritten header bytes of the current frame
	payloadLeft int         // unwritten payload bytes of the current frame
	vec         [2][]byte   // backing array of parts
	parts       net.Buffers // header and payload, for a single write

	mu           sync.Mutex
	readDeadline time.Time
	closing      bool  // Close or Reset was called
	endSent      bool  // END was written
	readErr      error // returned by Read after the last data: io.EOF or the failure
}

// readSize is the size of the buffer for headers and small frames. Larger frames are read directly
// into the caller's buffer.
const readSize = 4096

// NewConn returns a Conn for a connection whose preface has been read. The Conn can carry data
// after Begin.
func NewConn(raw net.Conn) *Conn {
	return &Conn{raw: raw, reader: bufio.NewReaderSize(raw, readSize), done: make(chan struct{})}
}

// LocalAddr returns an *i2p.Addr.
func (c *Conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr returns an *i2p.Addr.
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// Done returns a channel that is closed when the connection to the data socket is closed. By then
// all written data has been sent or discarded.
func (c *Conn) Done() <-chan struct{} { return c.done }

// OnDone sets a function to call when Done is closed. It must be called before c is used. f runs
// with c's locks held, so it must not block or call c's methods.
func (c *Conn) OnDone(f func()) { c.onDone = f }

// SetDeadline calls SetReadDeadline and SetWriteDeadline.
func (c *Conn) SetDeadline(t time.Time) error {
	c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

// SetReadDeadline sets the deadline for pending and future Read calls.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closing {
		return net.ErrClosed
	}
	c.readDeadline = t
	c.raw.SetReadDeadline(t) // fails only if raw is closed, and then no Read is waiting
	return nil
}

// SetWriteDeadline sets the deadline for pending and future Write calls.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closing {
		return net.ErrClosed
	}
	c.raw.SetWriteDeadline(t)
	return nil
}

// readState returns an error if c is closed or the read deadline has passed.
func (c *Conn) readState() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closing:
		return net.ErrClosed
	case !c.readDeadline.IsZero() && !time.Now().Before(c.readDeadline):
		return os.ErrDeadlineExceeded
	}
	return nil
}

// endRead records why the incoming direction ended and returns the recorded error. The first error is
// kept, except that io.EOF may be replaced, since a RESET may follow END.
func (c *Conn) endRead(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.readErr == nil || c.readErr == io.EOF {
		c.readErr = err
	}
	if c.endSent || c.readErr != io.EOF {
		c.release()
	}
	return c.readErr
}

// readEndErr returns the error recorded by endRead, or nil.
func (c *Conn) readEndErr() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.readErr
}

// release closes raw. Nothing may be written afterwards.
func (c *Conn) release() {
	c.releaseOnce.Do(func() {
		c.raw.Close()
		close(c.done)
		if c.onDone != nil {
			c.onDone()
		}
	})
}

var _ net.Conn = (*Conn)(nil)
