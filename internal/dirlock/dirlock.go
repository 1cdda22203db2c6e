// Package dirlock restricts a directory to one process at a time.
package dirlock

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/internal/tempdir"
)

// ErrLocked means that another process is using the directory.
var ErrLocked = errors.New("in use by another process")

const (
	// lockTimeout is how long a restarted program waits for its predecessor to release the
	// directory.
	lockTimeout = time.Second
	retryDelay  = 20 * time.Millisecond
)

// Lock locks dir through a file named "lock" in it. It also keeps the cleaner of /tmp out of dir.
// The lock is released when it is closed or the process exits.
func Lock(dir string) (*Held, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("%w; make %s writable for the user that runs this program, or use another directory", err, dir)
	}
	for deadline := time.Now().Add(lockTimeout); ; time.Sleep(retryDelay) {
		err := tryLock(f)
		if err == nil {
			return &Held{File: f, release: tempdir.Keep(dir)}, nil
		}
		if !isHeld(err) { // the file system does not support locks
			f.Close()
			return nil, fmt.Errorf("lock %s: %w; use a directory on a local disk", dir, err)
		}
		if time.Now().After(deadline) {
			f.Close()
			return nil, fmt.Errorf("%s: %w (%w); stop the program that has it open, or use another directory", dir, ErrLocked, err)
		}
	}
}

// Held is the open file of a lock.
type Held struct {
	*os.File
	release func() // see tempdir.Keep
}

// Close releases the lock. Like that of a nil *os.File, it returns os.ErrInvalid if h is nil.
func (h *Held) Close() error {
	if h == nil {
		return os.ErrInvalid
	}
	h.release()
	return h.File.Close()
}

// IsFree reports whether no process holds the lock of dir. It is false if that cannot be determined.
func IsFree(dir string) bool {
	f, err := os.Open(filepath.Join(dir, "lock"))
	if err != nil {
		return errors.Is(err, os.ErrNotExist)
	}
	defer f.Close()
	return tryLock(f) == nil // a concurrent Lock tries again
}
