package rawio

import (
	"net"
	"unsafe"

	"golang.org/x/sys/unix"
)

// QuickAck returns a function that makes the kernel acknowledge a TCP connection's data
// immediately. i2pd leaves Nagle's algorithm on, so its kernel holds a small frame until the
// previous frame is acknowledged, and our kernel would delay that acknowledgement by 40 ms. Linux
// resets the option, so call the function for each read. The function does not allocate, and does
// nothing for other kinds of connection.
func QuickAck(conn net.Conn) func() {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return func() {}
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return func() {}
	}
	on := new(int32(1))
	set := func(fd uintptr) {
		unix.RawSyscall6(unix.SYS_SETSOCKOPT, fd, unix.IPPROTO_TCP, unix.TCP_QUICKACK, uintptr(unsafe.Pointer(on)), unsafe.Sizeof(*on), 0)
	}
	return func() { raw.Control(set) }
}
