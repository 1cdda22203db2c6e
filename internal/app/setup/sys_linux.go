package setup

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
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

// runAs makes cmd run as another user, without root's groups.
func runAs(cmd *exec.Cmd, o owner) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(o.uid), Gid: uint32(o.gid)}}
}
