// Package confine starts a program that cannot use some files, with Linux's Landlock, nor the network, with seccomp.
// It needs no privilege.
//
//	view := confine.NewOfflineView(hidden, shown, namedpath.In(settings))
//	err := view.Start(cmd)
//
// Landlock only lists what is allowed, by inode. A View therefore lists the neighbours of each hidden path and of
// its ancestors. In those "split" directories the program cannot create files, nor use those that appear later.
package confine

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/onelease/onelease/internal/namedpath"
)

var (
	// ErrUnsupported means that the kernel cannot confine programs.
	ErrUnsupported = errors.New("this kernel lacks Landlock")
	// ErrNetworkUnsupported means that it can, but cannot keep them from the network.
	ErrNetworkUnsupported = errors.New("the network cannot be denied on this architecture")
)

// A View is the part of the file system that a program may use.
type View struct {
	hidden []string
	// allowed has the files and whole directories that may be used.
	allowed map[string]fs.FileInfo
	// readOnly has further ones that may only be read.
	readOnly []string
	// split has each directory with a hidden descendant, as it was before it was listed.
	split map[string]fs.FileInfo
	// granted has the paths that the named ones need, and unsavable those named paths that cannot be saved.
	granted, unsavable []string
	// likelyURLs are named paths that cannot be saved either, but probably name no file.
	likelyURLs []string
	// missingDirs are the result of MissingDirs.
	missingDirs []MissingDir

	// See offline.go.
	isOffline      bool
	onDenial       func()
	mayLackNetwork atomic.Bool

	isSynchronous bool // see DenyAsyncIO
}

// DenyAsyncIO refuses io_setup and io_uring_setup, as a kernel without them would. Their writes continue while a process
// is stopped.
func (v *View) DenyAsyncIO() { v.isSynchronous = true }

// NewView returns a View of everything but the hidden files and directories. The shown paths are exceptions
// within those directories, and so are the named paths of the program's settings: see Unsavable. Hidden and shown
// paths that do not exist are ignored.
func NewView(hidden, shown, named []string) *View {
	v := &View{hidden: secretsAmong(hidden), allowed: map[string]fs.FileInfo{}, split: map[string]fs.FileInfo{}}
	v.allow("/")
	named = slices.Clone(named)
	for _, path := range shown {
		v.Show(path)
		if dir, err := filepath.Abs(path); err == nil && path != "" {
			named = slices.DeleteFunc(named, func(name string) bool { return name == dir || namedpath.IsBelow(name, dir) })
		}
	}
	v.showNamed(named)
	return v
}

// Show makes another exception within the hidden directories. It must be called before Start.
func (v *View) Show(path string) {
	if path, err := namedpath.Resolve(path); err == nil {
		v.show(path)
	}
}

// ShowReadOnly is like Show, but lets the program only read and execute. It follows links, also those in /proc.
func (v *View) ShowReadOnly(path string) { v.readOnly = append(v.readOnly, path) }

// secretsAmong resolves paths, and omits devices and those that this user cannot use anyway.
func secretsAmong(paths []string) (secrets []string) {
	for _, path := range paths {
		resolved, err := namedpath.Resolve(path)
		if path == "" || err != nil {
			continue
		}
		info, err := os.Stat(resolved)
		if err == nil && info.Mode()&(fs.ModeDevice|fs.ModeNamedPipe) == 0 && isAccessible(resolved, info) {
			secrets = append(secrets, resolved)
		}
	}
	return secrets
}

func (v *View) leadsToHidden(dir string) bool {
	return slices.ContainsFunc(v.hidden, func(hidden string) bool { return namedpath.IsBelow(hidden, dir) })
}

// isFrozen reports whether a resolved path is hidden, or leads to one that is.
func (v *View) isFrozen(path string) bool {
	return v.leadsToHidden(path) || slices.Contains(v.hidden, path)
}

// show is like allow, for a path that the View may have already.
func (v *View) show(path string) {
	if !v.allows(path) && v.split[path] == nil {
		v.allow(path)
	}
}

// allow adds a path, without what is hidden in it. A link needs no rule, since its target decides.
func (v *View) allow(path string) {
	info, err := os.Lstat(path)
	switch {
	case err != nil, info.Mode()&fs.ModeSymlink != 0, slices.Contains(v.hidden, path), v.isHardLink(info):
	case v.leadsToHidden(path):
		v.split[path] = info
		entries, _ := os.ReadDir(path) // without a list, nothing there is allowed
		for _, entry := range entries {
			v.allow(filepath.Join(path, entry.Name()))
		}
	default:
		v.allowed[path] = info
	}
}

// isHardLink reports whether a file is a hidden one under another name. A rule for it would allow both names.
func (v *View) isHardLink(info fs.FileInfo) bool {
	return linkCount(info) > 1 && !info.IsDir() && slices.ContainsFunc(v.hidden, func(path string) bool {
		hidden, err := os.Stat(path)
		return err == nil && os.SameFile(info, hidden)
	})
}

func (v *View) allows(path string) bool { return v.allowed[v.ruleFor(path)] != nil }

// ruleFor returns the outermost allowed file or directory that covers a path, or else the root. A file that has a
// rule of its own may be replaced within an allowed directory.
func (v *View) ruleFor(path string) string {
	rule := "/"
	for ; path != "/"; path = filepath.Dir(path) {
		if v.allowed[path] != nil {
			rule = path
		}
	}
	return rule
}

// Lacks returns the first of the paths that has appeared or was replaced, so that only a new View would let the
// program use it. It returns "" if there is none.
func (v *View) Lacks(paths []string) string {
	for _, name := range paths {
		path, exists := v.follow(name)
		info, err := os.Lstat(path)
		if !exists || err != nil {
			continue
		}
		isNeverAllowed := v.split[path] != nil || slices.Contains(v.hidden, path) || v.isHardLink(info)
		rule := v.ruleFor(path)
		current, err := os.Lstat(rule) // a rule does not follow a file that was replaced
		if !isNeverAllowed && err == nil && !os.SameFile(v.allowed[rule], current) {
			return name
		}
	}
	return ""
}

// Covers reports whether v has all that next has for its named paths.
func (v *View) Covers(next *View) bool {
	return len(next.missingDirs) == 0 && v.Lacks(next.granted) == ""
}

// Splits reports whether the program cannot create files in a directory.
func (v *View) Splits(dir string) bool {
	dir, err := namedpath.Resolve(dir)
	return err == nil && !v.allows(dir)
}

// Exposes reports whether the program can use any of the given paths, or of their content, which a new View would hide.
func (v *View) Exposes(hidden []string) bool {
	if v.isOffline {
		hidden = slices.Concat(hidden, resolverPaths())
	}
	return slices.ContainsFunc(secretsAmong(hidden), func(path string) bool { return !slices.Contains(v.hidden, path) && v.allows(path) })
}

// Changed returns a split directory whose entries have changed, so that a new View may allow more. It returns "" if
// there is none. It lists no directory, and ignores those for temporary files, which change all the time.
func (v *View) Changed() string {
	for dir, before := range v.split {
		now, err := os.Lstat(dir)
		if err == nil && now.Mode()&fs.ModeSticky == 0 && !now.ModTime().Equal(before.ModTime()) {
			return dir
		}
	}
	return ""
}
