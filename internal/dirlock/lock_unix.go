//go:build !windows

package dirlock

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// tryLock locks f without blocking. It fails if another open file holds the lock, even in this
// process.
func tryLock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

// isHeld reports whether an error from tryLock means that the lock is already held.
func isHeld(err error) bool { return errors.Is(err, unix.EWOULDBLOCK) }
