package i2cp

import (
	"net"
	"syscall"
)

// quickAck makes the kernel acknowledge received data immediately. i2pd leaves Nagle's algorithm
// on, so its kernel holds a second small frame until the first is acknowledged, and our kernel
// would delay that acknowledgement by 40 ms. Linux resets the option, so it is set again after each
// read.
func quickAck(conn net.Conn) net.Conn {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return conn
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return conn
	}
	return &quickConn{tcp, raw, func(fd uintptr) {
		syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_QUICKACK, 1)
	}}
}

type quickConn struct {
	*net.TCPConn
	raw syscall.RawConn
	ack func(fd uintptr) // created once, so that Read does not allocate
}

func (c *quickConn) Read(b []byte) (int, error) {
	n, err := c.TCPConn.Read(b)
	if err == nil {
		err = c.raw.Control(c.ack)
	}
	return n, err
}

var _ net.Conn = (*quickConn)(nil)
