package i2pd

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const runDirPrefix = "onelease-i2pd-"

// A runDir is the directory of one test run. Its owner holds a lock on it for as long as it lives.
// Unlike a pid, a lock cannot be mistaken for that of another process.
type runDir struct {
	path string
	lock *os.File
}

// newRunDir creates and locks a directory. Another run's sweep may remove a new directory before it
// is locked, so newRunDir checks that it still exists once it holds the lock.
func newRunDir() (*runDir, error) {
	for range 10 {
		path, err := os.MkdirTemp("", runDirPrefix)
		if err != nil {
			return nil, fmt.Errorf("create a directory for the routers: %w", err)
		}
		lock, err := tryLock(path)
		if err != nil {
			continue
		}
		if _, err := os.Stat(path); err == nil {
			return &runDir{path, lock}, nil
		}
		lock.Close()
	}
	return nil, fmt.Errorf("create a directory for the routers in %s: removed by another run on every attempt", os.TempDir())
}

// remove deletes the directory, then releases the lock.
func (d *runDir) remove() {
	os.RemoveAll(d.path)
	d.lock.Close()
}

// removeStaleRunDirs deletes the directories in parent that earlier runs could not clean up. It
// leaves those of other users alone.
func removeStaleRunDirs(parent string) {
	paths, _ := filepath.Glob(filepath.Join(parent, runDirPrefix+"*")) // the pattern is valid
	for _, path := range paths {
		if lock, err := tryLock(path); err == nil {
			(&runDir{path, lock}).remove()
		}
	}
}

// tryLock locks the directory, or fails immediately if another process holds the lock.
func tryLock(path string) (*os.File, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
