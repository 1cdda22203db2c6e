package confine

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/namedpath"
	"github.com/onelease/onelease/internal/statemark"
)

// A program may save the files that its settings name. To create, replace or journal a file, it needs the directory.

// showNamed allows the named paths, and the directories in which they are saved if those hold no secret.
func (v *View) showNamed(named []string) {
	dirs := map[string]string{}
	for _, name := range named {
		path, exists := v.follow(name)
		if path == "" || path == "/" { // "/feed" is more likely a part of a URL than a new file
			continue
		}
		if exists {
			v.show(path)
			v.granted = append(v.granted, path)
		}

		dir := namedpath.SavingDir(path)
		if dir == "" {
			continue
		}
		dirs[name] = dir
		if !v.leadsToHidden(dir) && !belongsToNode(dir) {
			v.show(dir)
			v.granted = append(v.granted, dir)
		}
	}
	for _, name := range named {
		if dir := dirs[name]; dir != "" && !v.allows(dir) {
			v.noteFrozen(name, dir)
		}
	}
}

// noteFrozen records a named path whose nearest existing directory is one that the program cannot change.
func (v *View) noteFrozen(name, dir string) {
	missing := firstMissingDir(name)
	switch {
	case missing != "" && !belongsToNode(dir):
		v.missingDirs = append(v.missingDirs, MissingDir{Path: missing, Named: name})
	case namedpath.IsLikelyURL(name, dir):
		v.likelyURLs = append(v.likelyURLs, name)
	default:
		v.unsavable = append(v.unsavable, name)
	}
}

// firstMissingDir returns the outermost directory of a path that does not exist, or "".
func firstMissingDir(name string) (missing string) {
	for dir := filepath.Dir(name); ; dir = filepath.Dir(dir) {
		if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
			return missing
		}
		missing = dir
	}
}

// A MissingDir is a directory that a named path needs, and that the program could not create itself.
type MissingDir struct{ Path, Named string }

// MissingDirs returns the directories that MakeDirs creates.
func (v *View) MissingDirs() []MissingDir { return v.missingDirs }

// MakeDirs creates the MissingDirs, and reports whether there were any. Only a new View allows them.
func (v *View) MakeDirs() (made bool, err error) {
	for _, dir := range v.missingDirs {
		if err := os.MkdirAll(dir.Path, 0o777); err != nil { // the umask decides, as it would for the program
			return false, err
		}
	}
	return len(v.missingDirs) > 0, nil
}

// belongsToNode reports whether dir is the directory of any Onelease process, or lies within one. Its secrets are
// not listed one by one.
func belongsToNode(dir string) bool {
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if statemark.IsStateDir(dir) {
			return true
		}
	}
	return false
}

// maxLinks is the kernel's limit on the symbolic links in one path.
const maxLinks = 40

// follow resolves an absolute path, or else the part of it that exists. It returns "" for a path with a link that
// the program could have made to get at a secret. So it does for /proc, which means other files to each process.
func (v *View) follow(name string) (path string, exists bool) {
	path = "/"
	steps := strings.Split(name, "/")
	for links := 0; len(steps) > 0; {
		next := filepath.Join(path, steps[0])
		steps = steps[1:]
		info, err := os.Lstat(next)
		switch {
		case next == "/proc":
			return "", false
		case err != nil:
			return path, false
		case info.Mode()&fs.ModeSymlink == 0:
			path = next
			continue
		}

		links++
		target, err := os.Readlink(next)
		isTrusted := v.isFrozen(path) || !mayBecomeWritable(path)
		if err != nil || links > maxLinks || !isTrusted {
			return "", false
		}
		if filepath.IsAbs(target) {
			path = "/"
		}
		steps = append(strings.Split(target, "/"), steps...)
	}
	return path, true
}

// Unsavable returns the named paths at which the program could save only without the View, so that it would lose
// writes. A directory among the paths of its variables does not count, since most of those are only searched, as for
// HOME and PYTHONPATH.
func (v *View) Unsavable(variables []string) []string {
	return slices.DeleteFunc(slices.Clone(v.unsavable), func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.IsDir() && slices.Contains(variables, path)
	})
}

// Frozen returns all named paths at which the program cannot save. That includes those which Unsavable takes for a
// searched directory, or for the path of a URL.
func (v *View) Frozen() []string { return slices.Concat(v.unsavable, v.likelyURLs) }
