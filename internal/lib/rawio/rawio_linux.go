//go:build !race

package rawio

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// maxCall limits the bytes transferred in one system call, during which the goroutine cannot be
// preempted.
const maxCall = 256 << 10

type socket struct {
	net.Conn
	raw     syscall.RawConn
	in, out call
}

// A call holds the arguments and results of one direction, so that no closure is allocated for them.
type call struct {
	mu    sync.Mutex
	try   func(fd uintptr) (done bool)
	b     []byte
	n     int
	errno syscall.Errno
}

func wrap(conn net.Conn) net.Conn {
	var raw syscall.RawConn
	var err error
	switch c := conn.(type) {
	case *net.TCPConn:
		raw, err = c.SyscallConn()
	case *net.UnixConn:
		raw, err = c.SyscallConn()
	}
	if raw == nil || err != nil {
		return conn
	}
	s := &socket{Conn: conn, raw: raw}
	s.in.try, s.out.try = s.in.read, s.out.write
	return s
}

func (s *socket) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	n, err := s.in.run(s.raw.Read, b)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, s.opError("read", err)
}

func (s *socket) Write(b []byte) (int, error) {
	n, err := s.out.run(s.raw.Write, b)
	return n, s.opError("write", err)
}

// opError wraps err as package net would.
func (s *socket) opError(op string, err error) error {
	if err == nil {
		return nil
	}
	if wrapped, ok := errors.AsType[*net.OpError](err); ok {
		err = wrapped.Err
	} else {
		err = os.NewSyscallError(op, err)
	}
	local := s.LocalAddr()
	return &net.OpError{Op: op, Net: local.Network(), Source: local, Addr: s.RemoteAddr(), Err: err}
}

// run transfers b by passing c.try to poll, which calls it whenever the socket is ready until it
// returns true.
func (c *call) run(poll func(func(uintptr) bool) error, b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.b, c.n, c.errno = b, 0, 0
	err := poll(c.try)
	c.b = nil
	if err == nil && c.errno != 0 {
		err = c.errno
	}
	return c.n, err
}

func (c *call) read(fd uintptr) (done bool) {
	c.transfer(syscall.SYS_READ, fd)
	return c.errno != syscall.EAGAIN
}

func (c *call) write(fd uintptr) (done bool) {
	for c.errno = 0; c.n < len(c.b) && c.errno == 0; {
		c.transfer(syscall.SYS_WRITE, fd)
	}
	return c.errno != syscall.EAGAIN
}

// transfer makes one system call for the rest of c.b.
func (c *call) transfer(trap, fd uintptr) {
	rest := c.b[c.n:]
	for {
		n, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&rest[0])), uintptr(min(len(rest), maxCall)))
		c.errno = errno
		if errno == 0 {
			c.n += int(n)
		}
		if errno != syscall.EINTR {
			return
		}
	}
}
