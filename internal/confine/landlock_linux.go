package confine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/internal/namedpath"
)

// The library go-landlock confines only the calling process. Here the parent builds the rules and a child enters
// them, which takes three system calls.

const (
	// With earlier versions of Landlock, a confined program cannot move a file to another directory.
	minVersion      = 2
	truncateVersion = 3
	socketsVersion  = 9

	// Listing a directory stays allowed, since it would otherwise fail for all ancestors of a hidden path.
	directoryRights = unix.LANDLOCK_ACCESS_FS_REMOVE_DIR | unix.LANDLOCK_ACCESS_FS_REMOVE_FILE | unix.LANDLOCK_ACCESS_FS_REFER |
		unix.LANDLOCK_ACCESS_FS_MAKE_CHAR | unix.LANDLOCK_ACCESS_FS_MAKE_DIR | unix.LANDLOCK_ACCESS_FS_MAKE_REG |
		unix.LANDLOCK_ACCESS_FS_MAKE_SOCK | unix.LANDLOCK_ACCESS_FS_MAKE_FIFO | unix.LANDLOCK_ACCESS_FS_MAKE_BLOCK |
		unix.LANDLOCK_ACCESS_FS_MAKE_SYM
)

// version returns that of the kernel's Landlock, or 0 if it is missing, disabled or filtered. Each version also
// works as any earlier one, which tests choose.
var version = func() int {
	v, _ := kernelVersion()
	return v
}

func kernelVersion() (int, error) {
	v, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	if errno != 0 {
		return 0, errno
	}
	return int(v), nil
}

// Supported reports whether Start works.
func Supported() bool { return version() >= minVersion }

// HidesSockets reports whether a View also applies to connections to Unix sockets.
func HidesSockets() bool { return version() >= socketsVersion }

func fileRights() uint64 {
	rights := uint64(unix.LANDLOCK_ACCESS_FS_READ_FILE | unix.LANDLOCK_ACCESS_FS_WRITE_FILE)
	if version() >= truncateVersion {
		rights |= unix.LANDLOCK_ACCESS_FS_TRUNCATE
	}
	if HidesSockets() {
		rights |= unix.LANDLOCK_ACCESS_FS_RESOLVE_UNIX
	}
	return rights
}

func isAccessible(path string, info fs.FileInfo) bool {
	if info.IsDir() {
		return unix.Access(path, unix.X_OK) == nil
	}
	return unix.Access(path, unix.R_OK) == nil || unix.Access(path, unix.W_OK) == nil
}

// mayBecomeWritable also counts this user's own files, since Landlock does not restrict chmod.
func mayBecomeWritable(path string) bool {
	var stat unix.Stat_t
	return unix.Stat(path, &stat) != nil || int(stat.Uid) == os.Geteuid() || namedpath.IsWritable(path)
}

// IsOwn reports whether this user owns a path or, if that does not exist, its nearest ancestor that does.
func IsOwn(path string) bool {
	var stat unix.Stat_t
	for unix.Stat(path, &stat) != nil && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	return int(stat.Uid) == os.Geteuid()
}

func linkCount(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Nlink) }

func (v *View) newRuleset() (*os.File, error) {
	rights := fileRights()
	attr := unix.LandlockRulesetAttr{Handled_access_fs: rights | directoryRights}
	fd, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr), 0)
	if errno != 0 {
		return nil, os.NewSyscallError("landlock_create_ruleset", errno)
	}

	ruleset := os.NewFile(fd, "ruleset")
	for path, info := range v.allowed {
		rule := unix.LandlockPathBeneathAttr{Allowed_access: rights}
		if info.IsDir() {
			rule.Allowed_access |= directoryRights
		}
		if err := addRule(fd, path, unix.O_NOFOLLOW, rule); errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENOMEM) {
			ruleset.Close()
			return nil, fmt.Errorf("allow %s: %w", path, err)
		} // after another error the path is gone, or unusable anyway
	}
	for _, path := range v.readOnly {
		rule := unix.LandlockPathBeneathAttr{Allowed_access: unix.LANDLOCK_ACCESS_FS_READ_FILE}
		_ = addRule(fd, path, 0, rule) // the program reports a file that it lacks
	}
	return ruleset, nil
}

func addRule(ruleset uintptr, path string, flags int, rule unix.LandlockPathBeneathAttr) error {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC|flags, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	rule.Parent_fd = int32(fd)
	_, _, errno := unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE, ruleset, unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&rule)), 0, 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}
