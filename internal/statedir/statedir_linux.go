package statedir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// clockTick allows for the kernel's coarse file times.
const clockTick = 20 * time.Millisecond

// Enter makes root act as the owner of dir until leave is called. It does nothing for another user, or if
// dir is root's own. A directory that is yet to be created in Packaged belongs to the owner of that.
//
// With keepRights the process stays root, as it must to read the operator's files at large, and leave gives
// the owner what root has created in dir. So it does if the owner could not reach dir, or the process that
// runs there. Enter then fails with ErrLink unless CheckLinks passes.
func Enter(dir string, keepRights bool) (leave func() error, err error) {
	owner, err := foreignOwner(dir)
	if err != nil {
		return nil, err
	}
	if owner == nil {
		return func() error { return nil }, nil
	}

	if !keepRights && !hasRootsSocket(dir) {
		leave, err := actAs(owner)
		if err != nil || !isClosed(dir) {
			return leave, err
		}
		if err := leave(); err != nil {
			return nil, err
		}
	}
	if err := CheckLinks(dir); err != nil {
		return nil, err
	}
	return handingOver(dir, owner), nil
}

// Become is like Enter, but gives up root's rights for good, so that no child process can regain them. It
// returns the owner's name, or "" if it has done nothing.
func Become(dir string) (name string, err error) {
	owner, err := foreignOwner(dir)
	if owner == nil {
		return "", err
	}
	if err := owner.repair(); err != nil {
		return "", err
	}
	if err := errors.Join(syscall.Setgroups(owner.groups), syscall.Setgid(owner.gid)); err != nil {
		return "", err
	}
	if err := syscall.Setuid(owner.uid); err != nil {
		return "", err
	}
	return owner.name, leaveRootsTempDir()
}

// An account is the owner of a state directory.
type account struct {
	dir      string
	name     string
	uid, gid int
	groups   []int
}

// foreignOwner returns the owner of dir if this process is root and that owner is not. Otherwise it returns nil.
func foreignOwner(dir string) (*account, error) {
	if os.Geteuid() != 0 || dir == "" {
		return nil, nil
	}
	r := resolve(dir)
	uid := r.last().uid
	isNew := !r.exists && !isPackaged(dir) // root creates it as its own
	if r.err != nil || uid == 0 || isNew {
		return nil, r.err
	}

	// The directory's group may be root's, and the user may have no account, as in a container.
	a := &account{dir: dir, name: strconv.Itoa(uid), uid: uid, gid: cmp.Or(r.last().gid, uid)}
	if u, err := user.LookupId(a.name); err == nil {
		a.name = u.Username
		ids, _ := u.GroupIds() // without them, the process has fewer rights
		for _, id := range ids {
			if gid, err := strconv.Atoi(id); err == nil {
				a.groups = append(a.groups, gid)
			}
		}
	}
	return a, nil
}

// repair gives the owner of a directory in Packaged the files that root has left there.
func (a *account) repair() error {
	isRoots := func(_ fs.FileMode, stat *syscall.Stat_t) bool { return stat.Uid == 0 }
	if !isPackaged(a.dir) || !hasEntry(a.dir, isRoots) {
		return nil
	}
	return handingOver(a.dir, a)()
}

// actAs changes the effective IDs until leave is called.
func actAs(owner *account) (leave func() error, err error) {
	groups, err := syscall.Getgroups()
	if err := errors.Join(err, owner.repair()); err != nil {
		return nil, err
	}
	gid := os.Getegid()
	leave = func() error { return errors.Join(syscall.Seteuid(0), syscall.Setegid(gid), syscall.Setgroups(groups)) }
	if err := errors.Join(syscall.Setgroups(owner.groups), syscall.Setegid(owner.gid), syscall.Seteuid(owner.uid), leaveRootsTempDir()); err != nil {
		return nil, errors.Join(err, leave())
	}
	return leave, nil
}

// leaveRootsTempDir selects the system's temporary directory if the owner cannot write to $TMPDIR.
func leaveRootsTempDir() error {
	if unix.Faccessat(unix.AT_FDCWD, os.TempDir(), unix.W_OK|unix.X_OK, unix.AT_EACCESS) == nil {
		return nil
	}
	return os.Unsetenv("TMPDIR")
}

// isClosed reports whether the path to dir leads through a directory that others have closed to its owner, as
// whom the process acts.
func isClosed(dir string) bool {
	_, err := os.Stat(dir)
	return errors.Is(err, fs.ErrPermission) && !resolve(dir).passes(os.Geteuid())
}

// hasRootsSocket reports whether root runs a process in dir, as linked programs can.
func hasRootsSocket(dir string) bool {
	return hasEntry(dir, func(mode fs.FileMode, stat *syscall.Stat_t) bool {
		return mode.Type() == fs.ModeSocket && stat.Uid == 0 && stat.Nlink == 1
	})
}

func hasEntry(dir string, matches func(fs.FileMode, *syscall.Stat_t) bool) bool {
	entries, _ := os.ReadDir(dir) // the command reports an error
	return slices.ContainsFunc(entries, func(entry fs.DirEntry) bool {
		info, err := entry.Info()
		return err == nil && matches(info.Mode(), info.Sys().(*syscall.Stat_t))
	})
}

// AsCaller runs f with the access to files that the process had before Enter. Other goroutines, including those
// that f starts, keep the owner's.
func AsCaller(f func()) {
	if os.Geteuid() != 0 && os.Getuid() == 0 {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		// These calls affect one thread. A failure leaves it the owner's rights.
		_, _ = syscall.Setfsuid(0), syscall.Setfsgid(os.Getgid())
		defer func() { _, _ = syscall.Setfsgid(os.Getegid()), syscall.Setfsuid(os.Geteuid()) }()
	}
	f()
}

// Use returns use(path), for a file that the operator has named. It runs as with AsCaller, unless the owner could
// redirect the path.
func Use[T any](path string, use func(path string) (T, error)) (result T, err error) {
	var isOwners bool
	AsCaller(func() {
		isOwners = os.Geteuid() != 0 && resolve(path).passes(os.Geteuid())
		if !isOwners {
			result, err = use(path)
		}
	})
	if isOwners {
		return use(path)
	}
	return result, err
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

func ownerOf(path string) *syscall.Stat_t {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	return info.Sys().(*syscall.Stat_t)
}

// handingOver returns a function that gives root's files in dir to the owner. Outside Packaged, where dir
// may hold anything, those that are older than this call stay root's.
func handingOver(dir string, owner *account) func() error {
	since := time.Now().Add(-clockTick)
	if isPackaged(dir) {
		since = time.Time{}
	}

	// The owner may rename entries meanwhile, so the directory is opened first, and files are changed
	// through their descriptors.
	root, openErr := openOwned(dir, owner)
	return func() error {
		if errors.Is(openErr, fs.ErrNotExist) {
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

// openOwned opens a directory, unless the owner has meanwhile replaced it with a link to another user's.
func openOwned(dir string, owner *account) (*os.Root, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	if info, err := root.Stat("."); err != nil || int(info.Sys().(*syscall.Stat_t).Uid) != owner.uid {
		return nil, errors.Join(fmt.Errorf("%s: %w", dir, ErrLink), root.Close())
	}
	return root, nil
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

func handOver(root *os.Root, name string, owner *account, since time.Time) error {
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
	return f.Chown(owner.uid, owner.gid)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
