//go:build !windows

package dirlock

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// tryLock fails if another open file has the lock, also in this process.
func tryLock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

// isHeld reports whether an error of tryLock says that.
func isHeld(err error) bool { return errors.Is(err, unix.EWOULDBLOCK) }
