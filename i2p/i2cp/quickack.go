package i2cp

import (
	"net"

	"github.com/onelease/onelease/internal/rawio"
)

// quickAck returns a connection that acknowledges received data immediately; see rawio.QuickAck.
func quickAck(conn net.Conn) net.Conn {
	if tcp, ok := conn.(*net.TCPConn); ok {
		return &quickConn{tcp, rawio.QuickAck(tcp)}
	}
	return conn
}

type quickConn struct {
	*net.TCPConn
	ack func()
}

func (c *quickConn) Read(b []byte) (int, error) {
	n, err := c.TCPConn.Read(b)
	c.ack()
	return n, err
}
