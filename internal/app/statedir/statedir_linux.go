package statedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// clockTick allows for the kernel's coarse file times.
const clockTick = 20 * time.Millisecond

// Enter makes root act as the owner of dir until leave is called. It does nothing for another user, or if
// dir is root's own. A directory that is yet to be created in Packaged belongs to the owner of that.
//
// With keepRights the process stays root, as it must to read the operator's files, and leave gives the
// owner what root has created in dir.
func Enter(dir string, keepRights bool) (leave func() error, err error) {
	owner := ownerOf(dir)
	if os.Geteuid() != 0 || owner == nil || owner.Uid == 0 {
		return func() error { return nil }, nil
	}
	if keepRights || needsRoot(dir) {
		return handingOver(dir, owner), nil
	}

	gid := os.Getegid()
	leave = func() error { return errors.Join(syscall.Seteuid(0), syscall.Setegid(gid)) }
	if err := errors.Join(syscall.Setegid(int(owner.Gid)), syscall.Seteuid(int(owner.Uid))); err != nil {
		return nil, errors.Join(err, leave())
	}
	if _, err := os.Stat(dir); err != nil { // the path leads through a directory that is closed to the owner
		return handingOver(dir, owner), leave()
	}
	return leave, nil
}

// AsCaller runs f with the rights that the process had before Enter.
func AsCaller(f func()) {
	if uid := os.Geteuid(); uid != 0 && os.Getuid() == 0 && syscall.Seteuid(0) == nil {
		defer syscall.Seteuid(uid)
	}
	f()
}

// HiddenFromOwner returns a function that reports whether a file's mode keeps the owner of path from reading
// it. That owner may be in any group but root's.
func HiddenFromOwner(path string) func(fs.FileInfo) bool {
	owner := ownerOf(path)
	return func(info fs.FileInfo) bool {
		file := info.Sys().(*syscall.Stat_t)
		switch {
		case owner == nil || owner.Uid == 0:
			return false
		case file.Uid == owner.Uid:
			return info.Mode()&0o400 == 0
		case file.Gid == 0:
			return info.Mode()&0o004 == 0
		}
		return info.Mode()&0o044 == 0
	}
}

func isPackaged(dir string) bool {
	path, err := filepath.Abs(dir)
	return err == nil && filepath.Dir(path) == Packaged
}

func ownerOf(dir string) *syscall.Stat_t {
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) && isPackaged(dir) {
		info, err = os.Stat(Packaged)
	}
	if err != nil {
		return nil
	}
	return info.Sys().(*syscall.Stat_t)
}

// needsRoot reports whether dir has root's files, as it does while root runs a process there.
func needsRoot(dir string) bool {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && info.Sys().(*syscall.Stat_t).Uid == 0 {
			return true
		}
	}
	return err != nil
}

// handingOver returns a function that gives root's files in dir to the owner. Outside Packaged, where dir
// may hold anything, those that are older than this call stay root's.
func handingOver(dir string, owner *syscall.Stat_t) func() error {
	since := time.Now().Add(-clockTick)
	if isPackaged(dir) {
		since = time.Time{}
	}

	// The owner may rename entries meanwhile, so the directory is opened first, and files are changed
	// through their descriptors.
	root, openErr := os.OpenRoot(dir)
	return func() error {
		if openErr != nil {
			root, openErr = openCreated(dir)
		}
		if openErr != nil {
			return ignoreMissing(openErr)
		}
		defer root.Close()
		return fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
			if err == nil && (entry.IsDir() || entry.Type().IsRegular()) {
				err = handOver(root, name, owner, since)
			}
			return ignoreMissing(err)
		})
	}
}

// openCreated opens a directory without following a link out of its parent.
func openCreated(dir string) (*os.Root, error) {
	dir = filepath.Clean(dir)
	parent, err := os.OpenRoot(filepath.Dir(dir))
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	return parent.OpenRoot(filepath.Base(dir))
}

func handOver(root *os.Root, name string, owner *syscall.Stat_t, since time.Time) error {
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}

	stat := info.Sys().(*syscall.Stat_t)
	mayBeElsewhere := !info.IsDir() && stat.Nlink > 1
	if stat.Uid != 0 || mayBeElsewhere || time.Unix(stat.Ctim.Unix()).Before(since) {
		return nil
	}
	return f.Chown(int(owner.Uid), int(owner.Gid))
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
