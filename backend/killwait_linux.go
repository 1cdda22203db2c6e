package backend

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// diesWithParent reports whether the kernel kills this process when its parent exits. Only the main thread
// has that setting, and packages are initialized on it.
var diesWithParent = parentDeathSignal() == unix.SIGKILL

// parentDeathSignal returns the calling thread's setting of PR_SET_PDEATHSIG, or 0 if it cannot be read.
func parentDeathSignal() unix.Signal {
	var signal int32
	_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&signal)), 0)
	if errno != 0 {
		return 0
	}
	return unix.Signal(signal)
}

// killOwnGroup kills this process together with its children, if it leads their process group.
func killOwnGroup() {
	if unix.Getpgrp() == unix.Getpid() {
		_ = unix.Kill(0, unix.SIGKILL) // a process may always signal itself
	}
}
