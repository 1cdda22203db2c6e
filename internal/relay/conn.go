// Package relay helps a proxy to pass on how a connection has ended, so that cut data never looks complete.
// It does not limit or count anything.
//
//	to := relay.Guard(socket)
//	defer to.Close() // a reset, unless CloseWrite was called
//	if _, err := io.Copy(to, from); err == nil {
//		to.CloseWrite()
//	}
//
// A Unix socket has no reset, so its peer always reads a normal end.
package relay

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/onelease/onelease/internal/rawio"
)

// A Conn is a socket, a TLS connection or an I2P stream. Only one goroutine may read it at a time.
type Conn struct {
	net.Conn
	data       io.ReadWriter // Conn, with cheaper system calls
	socket     net.Conn      // Conn, or what lies below its TLS
	early      []byte        // read from Conn before it was wrapped
	incomplete atomic.Bool   // Close must reset

	writeMu sync.Mutex // held during a Write
	failure error      // a failure of the connection that only a Write has seen
}

// Wrap returns a Conn whose Close is a normal end. That suits HTTP, where each request marks its own end.
func Wrap(conn net.Conn) *Conn {
	c := &Conn{Conn: conn, data: rawio.Conn(conn), socket: conn}
	if encrypted, ok := conn.(*tls.Conn); ok {
		c.socket = encrypted.NetConn()
	}
	return c
}

// Guard returns a Conn that only CloseWrite ends normally. Until then Close resets it. So does the kernel, for
// TCP, if this process exits or is killed.
func Guard(conn net.Conn) *Conn {
	c := Wrap(conn)
	c.setIncomplete(true)
	return c
}

func (c *Conn) setIncomplete(incomplete bool) {
	c.incomplete.Store(incomplete)
	tcp, ok := c.socket.(*net.TCPConn)
	if !ok {
		return
	}

	linger := -1 // deliver in the background
	if incomplete {
		linger = 0
	}
	_ = tcp.SetLinger(linger) // fails only if the connection is closed
}

// Read returns io.EOF only if the peer has ended its data normally.
func (c *Conn) Read(b []byte) (int, error) {
	if len(c.early) > 0 {
		n := copy(b, c.early)
		c.early = c.early[n:]
		return n, nil
	}

	n, err := c.data.Read(b)
	if err == io.EOF {
		if failure := c.CheckEOF(); failure != nil {
			return n, failure
		}
	}
	return n, err
}

// CheckEOF returns an error if the EOF that was just read from the wrapped connection is no normal end.
// The kernel reports a reset only once. If a write gets that report, the reader gets an EOF.
func (c *Conn) CheckEOF() error {
	tcp, ok := c.socket.(*net.TCPConn)
	if !ok || !isDisconnected(tcp) {
		return nil
	}

	c.writeMu.Lock() // no write blocks on a disconnected socket
	defer c.writeMu.Unlock()
	return c.failure
}

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()

	n, err := c.data.Write(b)
	if err != nil && !errors.Is(err, syscall.EPIPE) { // that is a reset after the peer's normal end
		c.failure = err
	}
	return n, err
}

// CloseWrite ends the written data normally. It closes a connection that cannot be half-closed.
func (c *Conn) CloseWrite() error {
	c.setIncomplete(false)
	return CloseWrite(c.Conn)
}

// Close closes or resets the connection; see Guard.
func (c *Conn) Close() error {
	if c.incomplete.Load() {
		return c.Reset()
	}
	return c.Conn.Close()
}

// Reset closes the connection so that the peer gets an error.
func (c *Conn) Reset() error {
	c.setIncomplete(true)
	switch socket := c.socket.(type) {
	case interface{ Reset() error }:
		_ = socket.Reset()
	case interface{ Reset() }:
		socket.Reset()
	}
	return c.socket.Close() // closing a TLS connection would announce a normal end
}

// CloseWrite closes the sending direction of conn, or all of it if that is not supported.
func CloseWrite(conn net.Conn) error {
	if closer, ok := conn.(interface{ CloseWrite() error }); ok {
		return closer.CloseWrite()
	}
	return conn.Close()
}

var _ net.Conn = (*Conn)(nil)
