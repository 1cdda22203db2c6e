package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// maxLinks is the kernel's limit of symbolic links in one path.
const maxLinks = 40

// A step is a directory, link or file that the kernel passes when it resolves a path.
type step struct {
	path     string
	uid, gid int
}

// A route has the steps of a path, beginning with "/". Those of a link's target follow the link.
type route struct {
	steps []step
	// exists is false if the last step is only the nearest part of the path that does.
	exists bool
	links  int
	// err is ErrLink if a user's symbolic link leads to what is not that user's.
	err error
}

func resolve(path string) (r route) {
	if !filepath.IsAbs(path) {
		wd, _ := syscall.Getwd() // unlike $PWD, it has no links
		path = wd + "/" + path
	}
	r.exists = r.walk("/", path)
	return r
}

// walk adds the steps of a path that is relative to dir, and reports whether all exist.
func (r *route) walk(dir, path string) bool {
	if filepath.IsAbs(path) {
		dir = "/"
	}
	for name := range strings.SplitSeq(path, "/") {
		var stat syscall.Stat_t
		next := filepath.Join(dir, name)
		if syscall.Lstat(next, &stat) != nil {
			return false
		}
		r.steps = append(r.steps, step{next, int(stat.Uid), int(stat.Gid)})
		if stat.Mode&syscall.S_IFMT == syscall.S_IFLNK && !r.follow(r.last()) {
			return false
		}
		dir = r.last().path
	}
	return true
}

// follow is like walk, for the target of a link.
func (r *route) follow(link step) bool {
	r.links++
	target, err := os.Readlink(link.path)
	if err != nil || r.links > maxLinks {
		return false
	}
	if !filepath.IsAbs(target) {
		target = "./" + target // the directory is the nearest part of a target that is missing
	}

	exists := r.walk(filepath.Dir(link.path), target)
	if link.uid != 0 && link.uid != r.last().uid {
		r.err = fmt.Errorf("%s: %w: remove it, or name its target instead", link.path, ErrLink)
	}
	return exists
}

func (r route) last() step {
	if len(r.steps) == 0 {
		return step{}
	}
	return r.steps[len(r.steps)-1]
}

// passes reports whether a user owns any step, and so can decide where the path leads.
func (r route) passes(uid int) bool {
	return slices.ContainsFunc(r.steps, func(s step) bool { return s.uid == uid })
}

// CheckPath returns ErrLink if root would follow another user's link out of that user's files.
func CheckPath(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return resolve(path).err
}

// CheckLinks is like CheckPath, for dir and all that another user has in it, including hard links. It omits the
// plugins' directories, which commands do not open.
func CheckLinks(dir string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	r := resolve(dir)
	owner := r.last()
	if r.err != nil || !r.exists || owner.uid == 0 {
		return r.err
	}

	return filepath.WalkDir(owner.path, func(path string, entry fs.DirEntry, err error) error {
		var stat syscall.Stat_t
		if err := errors.Join(err, syscall.Lstat(path, &stat)); err != nil {
			return ignoreMissing(err)
		}
		switch {
		case entry.IsDir() && entry.Name() == "services":
			return fs.SkipDir
		case !entry.IsDir() && stat.Nlink > 1 && int(stat.Uid) != owner.uid:
			return fmt.Errorf("%s: %w: replace this hard link with a copy", path, ErrLink)
		case entry.Type() == fs.ModeSymlink:
			return resolve(path).err
		}
		return nil
	})
}
