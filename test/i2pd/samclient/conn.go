package samclient

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"sync"
)

// A conn is an outgoing stream.
type conn struct {
	net.Conn
	lines *bufio.Reader // may hold data that arrived with the bridge's reply
	to    string
}

// Read reads data from the stream.
func (c *conn) Read(b []byte) (int, error) { return c.lines.Read(b) }

// RemoteAddr returns the peer's Destination as an Addr.
func (c *conn) RemoteAddr() net.Addr { return Addr(c.to) }

// An acceptedConn is an incoming stream. Its first line holds the peer's Destination.
type acceptedConn struct {
	net.Conn
	once  sync.Once
	lines *bufio.Reader
	from  string
	err   error
}

// Read reads the data that follows the Destination line.
func (c *acceptedConn) Read(b []byte) (int, error) {
	c.once.Do(c.readFrom)
	if c.err != nil {
		return 0, c.err
	}
	return c.lines.Read(b)
}

// RemoteAddr returns the peer's Destination as an Addr.
func (c *acceptedConn) RemoteAddr() net.Addr {
	c.once.Do(c.readFrom)
	return Addr(c.from)
}

func (c *acceptedConn) readFrom() {
	c.lines = bufio.NewReader(c.Conn)
	line, err := c.lines.ReadString('\n')
	if err != nil {
		c.err = fmt.Errorf("sam: read peer Destination: %w", err)
	}
	c.from, _, _ = strings.Cut(strings.TrimSpace(line), " ")
}

// An Addr is a Destination in I2P base64.
type Addr string

// Network returns "i2p".
func (Addr) Network() string { return "i2p" }

// String returns the Destination.
func (a Addr) String() string { return string(a) }

var (
	_ net.Conn = (*conn)(nil)
	_ net.Conn = (*acceptedConn)(nil)
)
