// Package tempdir protects the directories of a running process from the cleaner of /tmp. It is not needed for files
// that last only as long as one operation.
//
//	dir, err := tempdir.Make("", "onelease-")
//	...
//	defer dir.Remove()
//
// systemd-tmpfiles deletes what has been unused for ten days, but skips a directory on which a process holds a lock of
// flock(2): see tmpfiles.d(5). Other cleaners ignore locks, so a directory can vanish anyway. Its user then calls Make
// again, or Watch if the path must stay the same.
package tempdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// systemDirs are the directories that the system provides, and cleans.
var systemDirs = []string{"/tmp", "/var/tmp"}

// defaultParents returns the places for a temporary directory, the best first.
func defaultParents() []string { return append([]string{os.TempDir()}, systemDirs...) }

// A Dir is a private temporary directory that the cleaner skips.
type Dir struct {
	path   string
	unlock func()
}

// Make creates a directory in parent, with a name that begins with prefix. The default parent is os.TempDir.
//
// Make creates a missing parent again. If that is impossible, or another user has taken its name, Make uses the default,
// /tmp or /var/tmp instead. A unit's private /tmp, for example, stays unusable once it has been deleted from outside.
func Make(parent, prefix string) (*Dir, error) {
	parents := defaultParents()
	if parent != "" {
		if !slices.Contains(systemDirs, parent) {
			_ = os.Mkdir(parent, 0o700) // it normally exists
		}
		parents = slices.Insert(parents, 0, parent)
	}

	var firstErr error
	for _, parent := range parents {
		dir, err := makeIn(parent, prefix)
		if !errors.Is(err, fs.ErrNotExist) {
			return dir, err
		}
		if firstErr == nil {
			firstErr = err
		}
	}
	return nil, firstErr
}

func makeIn(parent, prefix string) (*Dir, error) {
	if isTaken(parent) {
		return nil, fmt.Errorf("%s belongs to another user: %w", parent, fs.ErrNotExist)
	}

	making.RLock()
	defer making.RUnlock()
	path, err := os.MkdirTemp(parent, prefix)
	if err != nil {
		return nil, err
	}
	return &Dir{path: path, unlock: lock(path)}, nil
}

// isTaken reports whether path is in a directory that all users share, and belongs to another ordinary user.
func isTaken(path string) bool {
	path = filepath.Clean(path)
	shared, err := os.Stat(filepath.Dir(path))
	if err != nil || shared.Mode()&fs.ModeSticky == 0 {
		return false
	}
	info, err := os.Lstat(path)
	return err == nil && isForeign(info)
}

// Path returns the directory's path, or "" if d is nil.
func (d *Dir) Path() string {
	if d == nil {
		return ""
	}
	return d.path
}

// Remove deletes the directory and its content. d may be nil.
func (d *Dir) Remove() error {
	if d == nil {
		return nil
	}
	defer d.unlock()
	return os.RemoveAll(d.path)
}

// IsGone reports whether a file or directory no longer exists. It is false if that cannot be determined.
func IsGone(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// making keeps Abandoned from seeing a new directory before its lock.
var making sync.RWMutex

// Abandoned returns the directories that Make has created in parent with one of the prefixes, for a process that has
// exited. No other process may be calling Make for that parent.
func Abandoned(parent string, prefixes ...string) (paths []string) {
	making.Lock()
	defer making.Unlock()

	entries, _ := os.ReadDir(parent) // a missing one has none
	for _, entry := range entries {
		path := filepath.Join(parent, entry.Name())
		prefix := strings.TrimRight(entry.Name(), "0123456789")
		isOurs := entry.IsDir() && prefix != entry.Name() && slices.Contains(prefixes, prefix)
		if isOurs && isUnlocked(path) {
			paths = append(paths, path)
		}
	}
	return paths
}
