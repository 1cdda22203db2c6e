package clustertest

import (
	"net"

	"github.com/onelease/onelease/test/testkit/linetest"
)

// SetLine makes a machine's new connections send through a line.
func (n *LAN) SetLine(machine string, line *linetest.Line) { n.lines.Store(machine, line) }

// behindLine returns conn, whose incoming data a machine has written, slowed by that machine's line.
func (n *LAN) behindLine(conn net.Conn, machine string) net.Conn {
	if line, ok := n.lines.Load(machine); ok {
		return &lineConn{conn, line.(*linetest.Line), make(chan struct{}, 1)}
	}
	return conn
}

type lineConn struct {
	net.Conn
	line *linetest.Line
	sent chan struct{}
}

func (c *lineConn) Read(b []byte) (int, error) {
	size, err := c.Conn.Read(b)
	if size > 0 {
		c.line.Send(c, size, func() { c.sent <- struct{}{} })
		<-c.sent
	}
	return size, err
}
