package ntcp2

import (
	"bytes"
	"io"
	"net"
	"time"
)

// A feed is a connection whose reads return fixed data without blocking.
type feed struct {
	net.Conn
	unread  *bytes.Reader
	written bytes.Buffer
	answer  func(written []byte) []byte // if set, computes the data from the first write
}

func newFeed(b []byte) *feed { return &feed{unread: bytes.NewReader(b)} }

func (f *feed) Read(b []byte) (int, error) { return f.unread.Read(b) }

func (f *feed) Write(b []byte) (int, error) {
	if f.answer != nil {
		f.unread, f.answer = bytes.NewReader(f.answer(b)), nil
		return len(b), nil
	}
	return f.written.Write(b)
}

func (f *feed) Close() error                     { return nil }
func (f *feed) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (f *feed) SetDeadline(time.Time) error      { return nil }
func (f *feed) SetReadDeadline(time.Time) error  { return nil }
func (f *feed) SetWriteDeadline(time.Time) error { return nil }

var _ io.ReadWriteCloser = (*feed)(nil)
