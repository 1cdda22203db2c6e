// Package dirlock has a directory used by one process at a time.
package dirlock

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// ErrLocked says that another process uses the directory.
var ErrLocked = errors.New("in use by another process")

const (
	// lockTime is how long a restarted program waits until the last one has released the directory.
	lockTime  = time.Second
	lockPause = 20 * time.Millisecond
)

// Lock locks the directory by its file "lock", for as long as that is open. A crash releases it.
func Lock(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("%w; make %s writable for the user that runs this, or use another directory", err, dir)
	}
	for until := time.Now().Add(lockTime); ; time.Sleep(lockPause) {
		err := tryLock(f)
		if err == nil {
			return f, nil
		}
		if !isHeld(err) { // the file system has no locks
			f.Close()
			return nil, fmt.Errorf("lock %s: %w; use a directory on a local disk", dir, err)
		}
		if time.Now().After(until) {
			f.Close()
			return nil, fmt.Errorf("%s: %w (%w); stop the program that has it open, or use another directory", dir, ErrLocked, err)
		}
	}
}
