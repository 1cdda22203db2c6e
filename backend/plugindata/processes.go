package plugindata

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dircopy"
)

// This file covers the data that a process has only in its memory, and saves when it exits.

// A user is a running process that may still write to a Store.
type user struct {
	exitCopy string // the name of its copy, or "" if it has asked for the directory
}

func (d *Store) addUser(exitCopy string) (remove func()) {
	u := &user{exitCopy}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.users = append(d.users, u)

	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.users = slices.DeleteFunc(d.users, func(other *user) bool { return other == u })
	}
}

// Use records that a process has asked for the state directory. The caller must call exited once that has exited.
func (d *Store) Use() (exited func()) { return d.addUser("") }

// IsAskedFor reports whether a running process has asked for the state directory.
func (d *Store) IsAskedFor() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.dir != "" && slices.ContainsFunc(d.users, func(u *user) bool { return u.exitCopy == "" })
}

// stoppedEmptyName is an empty file: see Inventory.MaySave.
const stoppedEmptyName = "stopped-empty"

// SetStoppedEmpty records whether the last exit was a stop that has left the state directory empty.
func (d *Store) SetStoppedEmpty(isEmpty bool) error {
	switch {
	case d.dir == "", isEmpty == d.has(stoppedEmptyName):
		return nil
	case isEmpty:
		return atomicfile.Replace(d.path(stoppedEmptyName), nil, 0o600)
	}
	return atomicfile.RemoveIfExists(d.path(stoppedEmptyName))
}

// ExpectExit reserves a copy for the files of a process that is stopping beside another one, which may overwrite them.
// The caller must call exited once it has exited. That returns the copy, or "" if there are no files.
func (d *Store) ExpectExit() (exited func() (string, error)) {
	path := d.newPath(exitPrefix, d.ExpectedCopies()...)
	remove := d.addUser(filepath.Base(path))
	return func() (string, error) {
		defer remove()
		if !d.hasEntries() {
			return "", nil
		}
		return path, d.copyInUse(path)
	}
}

// ExpectedCopies returns the paths that ExpectExit has reserved for processes that are still running.
func (d *Store) ExpectedCopies() (paths []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, u := range d.users {
		if u.exitCopy != "" {
			paths = append(paths, d.path(u.exitCopy))
		}
	}
	return paths
}

// ExitCopies returns the copies that ExpectExit has made, the oldest first.
func (d *Store) ExitCopies() []string { return d.list(exitPrefix) }

// copyInUse copies the data while a process is running. A file may vanish meanwhile, so it tries several times.
func (d *Store) copyInUse(path string) (err error) {
	const attempts = 5
	data, incomplete := d.Data()+"/.", path+".incomplete" // the data may be a link
	if free, known := dircopy.Free(d.dir); known && free < dircopy.Scan(data).Bytes {
		return fmt.Errorf("no room for a copy of %s", d.Data())
	}
	for range attempts {
		_ = dircopy.Remove(incomplete) // Copy fails too
		err = dircopy.New(context.Background(), nil).Copy(incomplete, data)
		if err == nil {
			break
		}
	}
	if err == nil {
		err = dircopy.Sync(incomplete)
	}
	if err != nil {
		return fmt.Errorf("copy the data to %s: %w", incomplete, err)
	}
	return atomicfile.Move(incomplete, path)
}
