package ssu2

import (
	"encoding/binary"
	"net"
	"net/netip"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

func freeBind(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
}

// mmsg batches with recvmmsg(2) and sendmmsg(2). Package x/net/ipv4 would allocate an address for
// each packet.
type mmsg struct {
	raw     syscall.RawConn
	in, out vector
	buffers [batchSize][maxMTU]byte
	results [batchSize]datagram
}

// A vector holds the arguments and results of a recvmmsg or sendmmsg call.
type vector struct {
	headers [batchSize]struct {
		unix.Msghdr
		size uint32
	}
	iovecs [batchSize]unix.Iovec
	names  [batchSize]sockaddr

	call     func(fd uintptr) bool // passes headers[from:to]
	from, to int
	done     int
	errno    syscall.Errno
}

func newBatcher(conn PacketConn) batcher {
	udp, ok := conn.(*net.UDPConn)
	if !ok {
		return &unbatched{conn: conn}
	}
	m := &mmsg{}
	m.raw, _ = udp.SyscallConn() // fails only for a nil connection
	m.in.init(unix.SYS_RECVMMSG)
	m.out.init(unix.SYS_SENDMMSG)
	for i := range m.buffers {
		m.in.setBuffer(i, m.buffers[i][:])
	}
	m.in.to = batchSize
	return m
}

func (v *vector) init(trap uintptr) {
	for i := range v.headers {
		h := &v.headers[i]
		h.Name = &v.names[i][0]
		h.Namelen = unix.SizeofSockaddrInet6
		h.Iov = &v.iovecs[i]
		h.SetIovlen(1)
	}
	v.call = func(fd uintptr) bool {
		// The socket never blocks, so the scheduler need not hand the processor to another thread.
		n, _, errno := unix.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&v.headers[v.from])), uintptr(v.to-v.from), 0, 0, 0)
		v.done, v.errno = int(n), errno
		// A full send buffer is a loss like any other. Waiting for it would stall all sessions.
		return errno != unix.EAGAIN || trap == unix.SYS_SENDMMSG
	}
}

func (v *vector) setBuffer(i int, b []byte) {
	v.iovecs[i].Base = &b[0]
	v.iovecs[i].SetLen(len(b))
}

func (m *mmsg) read() ([]datagram, error) {
	v := &m.in
	if err := m.raw.Read(v.call); err != nil {
		return nil, err
	}
	if v.errno != 0 {
		return nil, v.errno
	}
	for i := range v.done {
		m.results[i] = datagram{v.names[i].get(), m.buffers[i][:v.headers[i].size]}
	}
	return m.results[:v.done], nil
}

func (m *mmsg) write(packets []datagram) (failed int) {
	for v := &m.out; len(packets) > 0; packets = packets[v.to:] {
		v.to = min(len(packets), batchSize)
		for i, d := range packets[:v.to] {
			v.names[i].set(d.addr)
			v.setBuffer(i, d.data)
		}
		for v.from = 0; v.from < v.to; v.from += v.done {
			if err := m.raw.Write(v.call); err != nil || v.errno != 0 {
				v.done = 1 // an error belongs to the first packet
				failed++
			}
		}
	}
	return failed
}

// A sockaddr is a struct sockaddr_in or sockaddr_in6.
type sockaddr [unix.SizeofSockaddrInet6]byte

func (s *sockaddr) get() netip.AddrPort {
	if binary.NativeEndian.Uint16(s[:]) == unix.AF_INET {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(s[4:])), be.Uint16(s[2:]))
	}
	return netip.AddrPortFrom(netip.AddrFrom16([16]byte(s[8:])).Unmap(), be.Uint16(s[2:]))
}

func (s *sockaddr) set(a netip.AddrPort) {
	*s = sockaddr{}
	be.PutUint16(s[2:], a.Port())
	if ip := a.Addr(); ip.Is4() {
		binary.NativeEndian.PutUint16(s[:], unix.AF_INET)
		*(*[4]byte)(s[4:]) = ip.As4()
	} else {
		binary.NativeEndian.PutUint16(s[:], unix.AF_INET6)
		*(*[16]byte)(s[8:]) = ip.As16()
	}
}
