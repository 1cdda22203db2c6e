package ntcp2

import (
	"bytes"
	"io"
	"net"
	"time"
)

// A cannedConn is a connection whose reads return fixed data without blocking.
type cannedConn struct {
	net.Conn
	unread  *bytes.Reader
	written bytes.Buffer
	answer  func(written []byte) []byte // if set, computes the data from the first write
}

func newCannedConn(b []byte) *cannedConn { return &cannedConn{unread: bytes.NewReader(b)} }

func (f *cannedConn) Read(b []byte) (int, error) { return f.unread.Read(b) }

func (f *cannedConn) Write(b []byte) (int, error) {
	if f.answer != nil {
		f.unread, f.answer = bytes.NewReader(f.answer(b)), nil
		return len(b), nil
	}
	return f.written.Write(b)
}

func (f *cannedConn) Close() error                     { return nil }
func (f *cannedConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (f *cannedConn) SetDeadline(time.Time) error      { return nil }
func (f *cannedConn) SetReadDeadline(time.Time) error  { return nil }
func (f *cannedConn) SetWriteDeadline(time.Time) error { return nil }

var _ io.ReadWriteCloser = (*cannedConn)(nil)
