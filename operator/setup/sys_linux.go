package setup

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxAttribute is the kernel's limit for an extended attribute, and for the list of their names.
const maxAttribute = 64 << 10

func ownerOf(info fs.FileInfo) owner {
	stat := info.Sys().(*syscall.Stat_t)
	return owner{int(stat.Uid), int(stat.Gid)}
}

// copyAttributes gives f the owner and the extended attributes of the file at path. They include its
// access control list and its SELinux label.
func copyAttributes(f *os.File, path string, info fs.FileInfo) error {
	o := ownerOf(info)
	if err := f.Chown(o.uid, o.gid); err != nil {
		return err
	}
	buffer := make([]byte, maxAttribute)
	n, err := unix.Listxattr(path, buffer)
	if errors.Is(err, unix.ENOTSUP) {
		return nil
	}
	if err != nil {
		return os.NewSyscallError("listxattr", err)
	}
	for name := range strings.FieldsFuncSeq(string(buffer[:n]), func(r rune) bool { return r == 0 }) {
		n, err := unix.Getxattr(path, name, buffer)
		if err == nil {
			err = unix.Fsetxattr(int(f.Fd()), name, buffer[:n], 0)
		}
		if err != nil {
			return &fs.PathError{Op: "copy attribute " + name + " of", Path: path, Err: err}
		}
	}
	return nil
}

// runAs makes cmd run as another user, with the given numeric groups instead of root's.
func runAs(cmd *exec.Cmd, o owner, groups []string) {
	credential := &syscall.Credential{Uid: uint32(o.uid), Gid: uint32(o.gid)}
	for _, group := range groups {
		if gid, err := strconv.ParseUint(group, 10, 32); err == nil {
			credential.Groups = append(credential.Groups, uint32(gid))
		}
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: credential}
}

// maxClockError is the kernel's estimate, in microseconds, for a clock that no NTP client corrects.
const maxClockError = 16_000_000

// clockIsSynchronized reads the kernel's estimate. It changes nothing.
func clockIsSynchronized() bool {
	var clock unix.Timex
	_, err := unix.Adjtimex(&clock)
	return err != nil || clock.Maxerror < maxClockError
}
