//go:build unix

package sambridge

import (
	"io"
	"net"
	"syscall"
)

// An idleReader reads from a client. It takes a buffer from the chunks pool only when there is data
// to read, so that idle connections hold no buffer.
type idleReader struct {
	waitingReader
	raw syscall.RawConn // nil if the connection is not a socket

	try func(fd uintptr) bool
	n   int
	err error
}

func newIdleReader(nc net.Conn) *idleReader {
	r := &idleReader{waitingReader: waitingReader{nc: nc}}
	if tcp, ok := nc.(*net.TCPConn); ok {
		r.raw, _ = tcp.SyscallConn()
		r.try = r.tryRead // bound once, so that reading does not allocate
	}
	return r
}

// read returns the next bytes, which are valid until done is called. It returns io.EOF at the end
// of the stream.
func (r *idleReader) read() ([]byte, error) {
	if r.raw == nil {
		return r.waitingReader.read()
	}
	r.n, r.err = 0, nil
	if err := r.raw.Read(r.try); err != nil {
		return nil, err
	}
	if r.n == 0 && r.err == nil {
		r.err = io.EOF
	}
	return r.chunk[:r.n], r.err
}

// tryRead makes one non-blocking read. It returns false if no data is available yet.
func (r *idleReader) tryRead(fd uintptr) bool {
	r.borrow()
	for {
		n, err := syscall.Read(int(fd), r.chunk[:])
		switch err {
		case syscall.EINTR:
			continue
		case syscall.EAGAIN:
			r.done()
			return false
		}
		r.n, r.err = max(n, 0), err
		return true
	}
}
