package plugindata

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dircopy"
)

// This file covers the data that a process has only in its memory, and saves when it exits.

// A user is a running process that may still write to a Dir.
type user struct {
	dir      Dir    // absolute
	exitCopy string // the name of its copy, or "" if it has asked for the directory
}

// users is not stored, since it ends with the processes.
var users struct {
	sync.Mutex
	all []*user
}

func (d Dir) absolute() Dir {
	path, _ := filepath.Abs(string(d)) // without a working directory, a relative Dir is unusable anyway
	return Dir(path)
}

func (d Dir) addUser(exitCopy string) (remove func()) {
	u := &user{d.absolute(), exitCopy}
	users.Lock()
	defer users.Unlock()
	users.all = append(users.all, u)
	return func() {
		users.Lock()
		defer users.Unlock()
		users.all = slices.DeleteFunc(users.all, func(other *user) bool { return other == u })
	}
}

func (d Dir) users() []*user {
	if d == "" {
		return nil
	}
	d = d.absolute()
	users.Lock()
	defer users.Unlock()
	return slices.DeleteFunc(slices.Clone(users.all), func(u *user) bool { return u.dir != d })
}

// Use records that a process has asked for the state directory. The caller must call exited once that has exited.
func (d Dir) Use() (exited func()) { return d.addUser("") }

// HasData reports whether the state directory has files or has lost them, or a running process has asked for it.
func (d Dir) HasData() bool {
	hasAsked := func(u *user) bool { return u.exitCopy == "" }
	return slices.ContainsFunc(d.users(), hasAsked) || d.HasFiles() || slices.Contains(d.expected(), dataName)
}

// stoppedEmptyName is an empty file: see HasStoppedEmpty.
const stoppedEmptyName = "stopped-empty"

// HasStoppedEmpty reports whether a stop has left the state directory empty, and no later exit has left files. Until then,
// a plugin without files may have data in its memory.
func (d Dir) HasStoppedEmpty() bool { return d.has(stoppedEmptyName) }

// SetStoppedEmpty sets the result of HasStoppedEmpty.
func (d Dir) SetStoppedEmpty(isEmpty bool) error {
	switch {
	case d == "", isEmpty == d.HasStoppedEmpty():
		return nil
	case isEmpty:
		return atomicfile.Replace(d.path(stoppedEmptyName), nil, 0o600)
	}
	return atomicfile.RemoveIfExists(d.path(stoppedEmptyName))
}

// ExpectExit reserves a copy for the files of a process that is stopping beside another one, which may overwrite them.
// The caller must call exited once it has exited. That returns the copy, or "" if there are no files.
func (d Dir) ExpectExit() (exited func() (string, error)) {
	path := d.newPath(exitPrefix, d.ExpectedCopies()...)
	remove := d.addUser(filepath.Base(path))
	return func() (string, error) {
		defer remove()
		if !d.HasFiles() {
			return "", nil
		}
		return path, d.copyInUse(path)
	}
}

// ExpectedCopies returns the paths that ExpectExit has reserved for processes that are still running.
func (d Dir) ExpectedCopies() (paths []string) {
	for _, u := range d.users() {
		if u.exitCopy != "" {
			paths = append(paths, d.path(u.exitCopy))
		}
	}
	return paths
}

// ExitCopies returns the copies that ExpectExit has made, the oldest first.
func (d Dir) ExitCopies() []string { return d.list(exitPrefix) }

// copyInUse copies the data while a process is running. A file may vanish meanwhile, so it tries several times.
func (d Dir) copyInUse(path string) (err error) {
	const attempts = 5
	data, incomplete := d.Data()+"/.", path+".incomplete" // the data may be a link
	if free, known := dircopy.Free(string(d)); known && free < dircopy.Scan(data).Bytes {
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
