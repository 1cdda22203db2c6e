package backend

import (
	"io"
	"net"
	"regexp"
	"sync/atomic"
)

// An httpListener accepts the httpConns of a server.
type httpListener struct {
	net.Listener
	server *httpServer
}

func (l httpListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &httpConn{Conn: conn, server: l.server}, nil
}

// An httpConn is a stream as net/http sees it. That closes a connection normally even in the middle of a
// response, which an httpConn turns into a reset.
type httpConn struct {
	net.Conn
	server      *httpServer
	handled     atomic.Bool // the current request has reached the handler
	writeFailed atomic.Bool
	spent       atomic.Bool // no further request may be read
}

func (c *httpConn) Read(b []byte) (int, error) {
	if c.spent.Load() {
		return 0, io.EOF
	}
	return c.Conn.Read(b)
}

func (c *httpConn) Write(b []byte) (n int, err error) {
	switch {
	case c.server.isCutOff.Load():
		err = net.ErrClosed
	case c.handled.Load():
		n, err = c.Conn.Write(b)
	default:
		n, err = c.writeWithoutDate(b)
	}

	if err != nil {
		c.writeFailed.Store(true)
	}
	return n, err
}

var dateLine = regexp.MustCompile(`\r\nDate: [^\r]*`)

// writeWithoutDate removes the Date header from the response that net/http itself sends for an unknown
// Expect header. net/http sends that response in a single write.
func (c *httpConn) writeWithoutDate(b []byte) (int, error) {
	if _, err := c.Conn.Write(dateLine.ReplaceAll(b, nil)); err != nil {
		return 0, err
	}
	return len(b), nil
}

// isCut reports whether a response lacks its end.
func (c *httpConn) isCut() bool {
	outlastsServer := c.server.isCutOff.Load() && c.handled.Load()
	return outlastsServer || c.writeFailed.Load()
}

func (c *httpConn) Close() error {
	if c.isCut() {
		Reset(c.Conn)
		return nil
	}
	return c.Conn.Close()
}

// CloseWrite closes the sending direction if the stream supports that. net/http calls it after
// refusing a request, so that the response is not lost in a reset.
func (c *httpConn) CloseWrite() error {
	if closer, ok := c.Conn.(interface{ CloseWrite() error }); ok && !c.isCut() {
		return closer.CloseWrite()
	}
	return nil
}

var (
	_ net.Listener = httpListener{}
	_ net.Conn     = (*httpConn)(nil)
)
