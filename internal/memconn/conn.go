package memconn

import (
	"net"
	"time"
)

// A Conn is one end of an in-memory connection. It is safe for concurrent use.
type Conn struct {
	in, out                     *pipe
	readDeadline, writeDeadline deadline
	local, remote               Addr
}

// An Addr is the name of one end of a connection.
type Addr string

// Network returns "memory".
func (Addr) Network() string { return "memory" }

// String returns the name.
func (a Addr) String() string { return string(a) }

// Pair returns both ends of a connection to the named server.
func Pair(name string) (client, server *Conn) {
	up, down := newPipe(), newPipe()
	clientAddr, serverAddr := Addr("client of "+name), Addr(name)
	client = &Conn{in: down, out: up, local: clientAddr, remote: serverAddr}
	server = &Conn{in: up, out: down, local: serverAddr, remote: clientAddr}
	return client, server
}

// Read reads data written by the other end.
func (c *Conn) Read(b []byte) (int, error) { return c.in.read(b, &c.readDeadline) }

// Write copies b and blocks while the buffer is full.
func (c *Conn) Write(b []byte) (int, error) { return c.out.write(b, &c.writeDeadline) }

// Close closes the connection. The other end reads the buffered data and then io.EOF.
func (c *Conn) Close() error {
	c.in.endRead()
	c.out.endWrite()
	return c.SetDeadline(time.Time{})
}

// CloseWrite closes the sending direction. The other end reads the buffered data and then io.EOF.
func (c *Conn) CloseWrite() error {
	c.out.endWrite()
	return nil
}

// Reset immediately fails both ends with ECONNRESET, as if the process had been killed.
func (c *Conn) Reset() {
	c.in.reset()
	c.out.reset()
	c.SetDeadline(time.Time{})
}

// LocalAddr returns the name of this end.
func (c *Conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr returns the name of the other end.
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// SetDeadline sets both deadlines.
func (c *Conn) SetDeadline(t time.Time) error {
	c.in.setDeadline(&c.readDeadline, t)
	c.out.setDeadline(&c.writeDeadline, t)
	return nil
}

// SetReadDeadline makes reads fail with os.ErrDeadlineExceeded after t. A zero t means no deadline.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(&c.readDeadline, t)
	return nil
}

// SetWriteDeadline makes writes fail with os.ErrDeadlineExceeded after t. A zero t means no
// deadline.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.out.setDeadline(&c.writeDeadline, t)
	return nil
}

var _ net.Conn = (*Conn)(nil)
