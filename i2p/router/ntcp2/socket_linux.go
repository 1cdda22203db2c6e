package ntcp2

import (
	"net"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxUnsent bounds the data that waits in the kernel, where it cannot expire. It is not the size of
// the send buffer: data in flight does not count.
const maxUnsent = 64 << 10

// freeBind lets a socket bind to an address that the machine does not have yet.
func freeBind(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
}

// boundUnsent limits how much data waits in the kernel, and for how long. Without the timeout, a
// session broken by an address change would keep accepting messages for 15 minutes.
func boundUnsent(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) {
				unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent)
				unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(writeTimeout.Milliseconds()))
			})
		}
	}
}

// quickAck returns a function that makes the kernel acknowledge data immediately. It must be called
// before each read, because Linux resets the option. i2pd leaves Nagle's algorithm on, so its
// kernel holds a small frame until the previous one is acknowledged, and our kernel would delay
// that acknowledgement by 40 ms.
func quickAck(conn net.Conn) func() {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return func() {}
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return func() {}
	}
	on := new(int32(1))
	set := func(fd uintptr) { // a raw system call; see package rawio for the reason
		unix.RawSyscall6(unix.SYS_SETSOCKOPT, fd, unix.IPPROTO_TCP, unix.TCP_QUICKACK, uintptr(unsafe.Pointer(on)), unsafe.Sizeof(*on), 0)
	}
	return func() { raw.Control(set) }
}
