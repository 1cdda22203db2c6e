package confine

import (
	"errors"
	"os"
	"runtime"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Landlock restricts only TCP, so a seccomp filter takes the network away. It lets a program create only Unix sockets.

// An abi is a set of system calls. A program may use another one than Onelease, such as that of 32 bits.
type abi struct {
	arch               uint32
	socket, socketpair uint32
	socketcall         uint32 // 0 if there is none
	ioSetup            uint32
}

// abis are all little-endian. A program with any other can make no system call.
var abis = []abi{
	{arch: unix.AUDIT_ARCH_X86_64, socket: 41, socketpair: 53, ioSetup: 206},
	{arch: unix.AUDIT_ARCH_AARCH64, socket: 198, socketpair: 199, ioSetup: 0},
	{arch: unix.AUDIT_ARCH_I386, socket: 359, socketpair: 360, socketcall: 102, ioSetup: 245},
	{arch: unix.AUDIT_ARCH_ARM, socket: 281, socketpair: 288, ioSetup: 243},
	{arch: unix.AUDIT_ARCH_RISCV64, socket: 198, socketpair: 199, ioSetup: 0},
	{arch: unix.AUDIT_ARCH_LOONGARCH64, socket: 198, socketpair: 199, ioSetup: 0},
	{arch: unix.AUDIT_ARCH_PPC64LE, socket: 326, socketpair: 333, socketcall: 102, ioSetup: 227},
}

// CanDenyNetwork reports whether an offline View works on this architecture. On 386, programs create all sockets
// through socketcall, whose arguments no filter can read.
func CanDenyNetwork() bool {
	return slices.Contains([]string{"amd64", "arm64", "arm", "riscv64", "loong64", "ppc64le"}, runtime.GOARCH)
}

const (
	// These are offsets in struct seccomp_data: see seccomp(2).
	numberOffset   = 0
	archOffset     = 4
	argumentOffset = 16

	x32Bit           = 1 << 30 // is added to the number of a call by amd64's ABI x32
	ioUringSetup     = 425     // in all abis; a ring creates sockets without a system call
	socketcallSocket = 1

	// deniedError is what a kernel without IP would return.
	deniedError = unix.EAFNOSUPPORT

	allowCall   = unix.SECCOMP_RET_ALLOW
	denyCall    = unix.SECCOMP_RET_ERRNO | uint32(deniedError)
	unknownCall = unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)
)

// A filter is a program in classic BPF.
type filter = []unix.SockFilter

func load(offset uint32) filter {
	return filter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: offset}}
}

func decide(action uint32) filter { return filter{{Code: unix.BPF_RET | unix.BPF_K, K: action}} }

// ifEqual runs a body if the loaded word has a value. The body must end with a decision.
func ifEqual(value uint32, body ...filter) filter {
	steps := slices.Concat(body...)
	jump := unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: value, Jf: uint8(len(steps))}
	return append(filter{jump}, steps...)
}

// networkFilter returns the filter. denial is its action for any socket but a Unix socket.
func networkFilter(denial uint32) filter {
	byFamily := slices.Concat(
		load(argumentOffset),
		ifEqual(unix.AF_UNIX, decide(allowCall)),
		decide(denial),
	)
	clearX32Bit := filter{{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: ^uint32(x32Bit)}}

	program := load(archOffset)
	for _, a := range abis {
		calls := slices.Concat(
			load(numberOffset),
			clearX32Bit,
			ifEqual(ioUringSetup, decide(unknownCall)),
			ifEqual(a.socket, byFamily),
			ifEqual(a.socketpair, byFamily),
		)
		if a.socketcall != 0 {
			byCall := ifEqual(a.socketcall, load(argumentOffset), ifEqual(socketcallSocket, decide(denial)), decide(allowCall))
			calls = append(calls, byCall...)
		}
		program = append(program, ifEqual(a.arch, calls, decide(allowCall))...)
	}
	return append(program, decide(unknownCall)...)
}

func programOf(f filter) *unix.SockFprog { return &unix.SockFprog{Len: uint16(len(f)), Filter: &f[0]} }

// denyNetwork applies the filter to this thread. It sends the descriptor for answerDenials to a Unix socket, unless it
// cannot have one: a container's manager may hold the only listener, and a unit may forbid the call seccomp.
func denyNetwork(socket int) error {
	reporting := programOf(networkFilter(unix.SECCOMP_RET_USER_NOTIF))
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(reporting)))
	if errno == 0 {
		return unix.Sendmsg(socket, []byte{0}, unix.UnixRights(int(listener)), nil, 0)
	}

	return apply(networkFilter(denyCall))
}

// apply adds a filter to this thread.
func apply(f filter) error {
	_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(programOf(f))))
	if errno != 0 {
		return errno
	}
	return nil
}

// A notification and a response are the structs of seccomp_unotify(2).
type (
	notification struct {
		id uint64
		_  [72]byte
	}
	response struct {
		id    uint64
		_     int64
		errno int32 // negative
		_     uint32
	}
)

// answerDenials fails each call that a filter reports, after calling onDenial. It closes the listener once the last
// process with that filter has exited. The filter alone denies those calls too, with ENOSYS.
func answerDenials(listener int, onDenial func()) {
	_ = unix.SetNonblock(listener, true) // otherwise the calls fail with ENOSYS
	file := os.NewFile(uintptr(listener), "seccomp")
	defer file.Close()
	raw, err := file.SyscallConn()
	if err != nil {
		return
	}

	_ = raw.Read(func(fd uintptr) (isDone bool) {
		for {
			polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
			_, err := unix.Poll(polled, 0)
			switch {
			case errors.Is(err, unix.EINTR):
			case polled[0].Revents&unix.POLLIN != 0:
				answerDenial(fd, onDenial)
			default:
				return err != nil || polled[0].Revents&unix.POLLHUP != 0
			}
		}
	})
}

// answerDenial ignores errors, which mean that a signal has interrupted the call.
func answerDenial(listener uintptr, onDenial func()) {
	var call notification
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
	if errno != 0 {
		return
	}

	onDenial()
	answer := response{id: call.id, errno: -int32(deniedError)}
	unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&answer)))
}
