package confine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// peerPidfd returns a pidfd of the process that has opened a connection. It needs Linux 6.5.
var peerPidfd = func(socket int) (int, error) {
	return unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_PEERPIDFD)
}

// openPeer returns a pidfd of a socket's peer, whose PID may have passed to another process since it connected.
// The result is valid only if that process has not exited by the end of the caller's checks.
func openPeer(socket, pid int) (pidfd int, err error) {
	pidfd, err = peerPidfd(socket)
	if !errors.Is(err, unix.ENOPROTOOPT) {
		return pidfd, err
	}

	// On an older kernel, the process with that PID must hold the other end of the connection.
	inode, err := peerInode(socket)
	if err != nil {
		return 0, err
	}
	pidfd, err = unix.PidfdOpen(pid, 0)
	if err != nil {
		return 0, err
	}
	if !holdsSocket(pid, inode) {
		unix.Close(pidfd)
		return 0, fmt.Errorf("/proc does not show that process %d holds the connection", pid)
	}
	return pidfd, nil
}

func holdsSocket(pid int, inode uint32) bool {
	// A /proc of another PID namespace would describe another process.
	if self, _ := os.Readlink("/proc/self"); self != fmt.Sprint(os.Getpid()) {
		return false
	}
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
	return slices.ContainsFunc(descriptors, func(path string) bool {
		target, _ := os.Readlink(path) // it may have been closed
		return target == fmt.Sprintf("socket:[%d]", inode)
	})
}

// These constants and messages are those of sock_diag(7).
const (
	diagShowPeer = 4          // UDIAG_SHOW_PEER
	diagPeer     = 2          // UNIX_DIAG_PEER
	diagNoCookie = ^uint64(0) // INET_DIAG_NOCOOKIE
)

type diagRequest struct {
	Header      unix.NlMsghdr
	Family      uint8
	_           [7]byte
	Inode, Show uint32
	Cookie      uint64
}

type diagResponse struct {
	Header    unix.NlMsghdr
	_         [16]byte // unix_diag_msg
	Attribute unix.RtAttr
	PeerInode uint32
}

// peerInode returns the inode of the other end of a Unix connection.
func peerInode(socket int) (uint32, error) {
	var stat unix.Stat_t
	if err := unix.Fstat(socket, &stat); err != nil {
		return 0, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, err
	}
	kernel := os.NewFile(uintptr(fd), "sock_diag")
	defer kernel.Close()

	request := diagRequest{Family: unix.AF_UNIX, Inode: uint32(stat.Ino), Show: diagShowPeer, Cookie: diagNoCookie}
	request.Header = unix.NlMsghdr{
		Len:   uint32(binary.Size(request)),
		Type:  unix.SOCK_DIAG_BY_FAMILY,
		Flags: unix.NLM_F_REQUEST,
	}
	if err := binary.Write(kernel, binary.NativeEndian, request); err != nil {
		return 0, err
	}
	var response diagResponse
	message := make([]byte, binary.Size(response))
	n, from, err := unix.Recvfrom(fd, message, unix.MSG_DONTWAIT) // the kernel has responded during the write
	if err != nil {
		return 0, err
	}
	if sender, ok := from.(*unix.SockaddrNetlink); !ok || sender.Pid != 0 {
		return 0, errors.New("sock_diag response is not from the kernel")
	}
	if _, err := binary.Decode(message[:n], binary.NativeEndian, &response); err != nil {
		return 0, err
	}
	if response.Header.Type != unix.SOCK_DIAG_BY_FAMILY || response.Attribute.Type != diagPeer {
		return 0, errors.New("sock_diag reports no peer")
	}
	return response.PeerInode, nil
}
