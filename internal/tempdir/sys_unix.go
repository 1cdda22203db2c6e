//go:build !windows

package tempdir

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// lockTimeout is how long lock waits for the cleaner, which locks each directory while it visits that.
	lockTimeout = time.Second
	retryDelay  = 20 * time.Millisecond
)

// lock takes a shared lock on a directory, if that is possible. The directory is usable without one.
func lock(dir string) (unlock func()) {
	f, err := os.Open(dir)
	if err != nil {
		return func() {}
	}
	for deadline := time.Now().Add(lockTimeout); time.Now().Before(deadline); time.Sleep(retryDelay) {
		err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) {
			break
		}
	}
	return func() { f.Close() }
}

// isUnlocked reports whether it is certain that no process holds a lock on a directory.
func isUnlocked(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil
}

// isForeign reports whether a file belongs to neither this process's user nor root.
func isForeign(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Uid != 0 && int(stat.Uid) != os.Geteuid()
}
