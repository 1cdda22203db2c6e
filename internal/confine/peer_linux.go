package confine

import (
	"errors"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// Linux does not report whether another process is confined, and the packaged units see no other process in /proc. So
// each confined program is marked with a hard limit, which its descendants inherit and cannot raise. RLIMIT_LOCKS
// has had no other effect since Linux 2.4.25: see getrlimit(2).
const (
	markResource = unix.RLIMIT_LOCKS
	markLimit    = 1 << 30
)

func setMark() error {
	var limit unix.Rlimit
	if err := unix.Prlimit(0, markResource, nil, &limit); err != nil {
		return err
	}
	limit.Cur, limit.Max = min(limit.Cur, markLimit), min(limit.Max, markLimit)
	return unix.Prlimit(0, markResource, &limit, nil)
}

// MayBeConfined reports false only if the process that has opened a connection was certainly not started in a View
// by this user, nor descends from one that was.
func MayBeConfined(conn *net.UnixConn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return true
	}
	isFree := false
	_ = raw.Control(func(fd uintptr) { isFree = hasFreePeer(int(fd)) }) // after an error it stays false
	return !isFree
}

func hasFreePeer(socket int) bool {
	peer, err := unix.GetsockoptUcred(socket, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil || peer.Pid == 0 { // 0 stands for any process outside this PID namespace
		return false
	}
	isPrivileged := os.Geteuid() == 0
	if peer.Uid == 0 && !isPrivileged { // a confined program gains no privilege
		return true
	}

	pidfd, err := openPeer(socket, int(peer.Pid))
	if err != nil {
		return confinesNobody()
	}
	defer unix.Close(pidfd)
	var limit unix.Rlimit
	err = unix.Prlimit(int(peer.Pid), markResource, nil, &limit)
	if hasExited(pidfd) {
		return false
	}

	if errors.Is(err, unix.EPERM) { // its real IDs differ from ours, as when root acts as the owner of a directory
		return !isPrivileged && int(peer.Uid) == os.Geteuid() && int(peer.Gid) == os.Getegid()
	}
	return err == nil && limit.Max > markLimit
}

func hasExited(pidfd int) bool {
	for {
		ready, err := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, 0)
		if !errors.Is(err, unix.EINTR) {
			return err != nil || ready > 0
		}
	}
}

// confinesNobody reports whether the kernel lacks Landlock for all processes. A unit's filter gives another error.
func confinesNobody() bool {
	v, err := kernelVersion()
	if err != nil {
		return errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EOPNOTSUPP)
	}
	return v < minVersion
}
