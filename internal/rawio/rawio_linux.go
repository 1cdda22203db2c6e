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
	try func(fd uintptr) (done bool) // read or write, bound once

	mu          sync.Mutex
	buffer      []byte
	transferred int
	errno       syscall.Errno
}

func wrap(conn net.Conn) net.Conn {
	raw, err := rawConn(conn)
	if err != nil {
		return conn
	}
	s := &socket{Conn: conn, raw: raw}
	s.in.try = s.in.read
	s.out.try = s.out.write
	return s
}

// rawConn returns the descriptor of a TCP or Unix socket. Other types may add behaviour that system
// calls would bypass.
func rawConn(conn net.Conn) (syscall.RawConn, error) {
	switch conn := conn.(type) {
	case *net.TCPConn:
		return conn.SyscallConn()
	case *net.UnixConn:
		return conn.SyscallConn()
	}
	return nil, errors.ErrUnsupported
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
	c.buffer = b
	c.transferred = 0
	c.errno = 0
	err := poll(c.try)
	c.buffer = nil // the caller's buffer must not stay reachable
	if err == nil && c.errno != 0 {
		err = c.errno
	}
	return c.transferred, err
}

// read takes the data that has arrived. It is not done if there is none yet.
func (c *call) read(fd uintptr) (done bool) {
	c.errno = c.transfer(syscall.SYS_READ, fd)
	return c.errno != syscall.EAGAIN
}

// write sends the rest of the buffer. It is not done if the socket's buffer fills up first.
func (c *call) write(fd uintptr) (done bool) {
	for c.transferred < len(c.buffer) {
		c.errno = c.transfer(syscall.SYS_WRITE, fd)
		if c.errno != 0 {
			return c.errno != syscall.EAGAIN
		}
	}
	return true
}

// transfer makes one system call for the rest of the buffer, and repeats it if a signal interrupts it.
func (c *call) transfer(trap, fd uintptr) syscall.Errno {
	rest := c.buffer[c.transferred:]
	size := min(len(rest), maxCall)
	for {
		n, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&rest[0])), uintptr(size))
		if errno == 0 {
			c.transferred += int(n)
		}
		if errno != syscall.EINTR {
			return errno
		}
	}
}
