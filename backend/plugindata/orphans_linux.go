package plugindata

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// tryLock takes a shared lock. A plugin with an exclusive one would never run beside its successor.
func tryLock(file *os.File) error { return unix.Flock(int(file.Fd()), unix.LOCK_SH|unix.LOCK_NB) }

// isLocked reports whether any process holds the lock of tryLock.
func isLocked(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return !errors.Is(err, os.ErrNotExist) && !errors.Is(err, os.ErrPermission) // as with too many open files
	}
	defer file.Close()
	return errors.Is(unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}
