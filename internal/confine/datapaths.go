package confine

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/namedpath"
)

// This file tells the named paths that may hold a program's data from those that it only reads or searches. The
// results are the same with and without Landlock, since another machine may have it.

// SavedPaths returns the named paths that exist, and that the program could change. It omits directories that are
// shared with Onelease or with other users, such as $HOME and /tmp.
func SavedPaths(hidden, named []string) []string {
	v := &View{hidden: secretsAmong(hidden)}
	return slices.DeleteFunc(slices.Clone(named), func(name string) bool { return !v.isSaved(name) })
}

// DataPaths returns the named paths at which the program would start empty on a new machine, instead of failing. Those
// lie in a directory that MakeDirs would create, or in a hidden one such as /var/lib/onelease. They need not exist.
func DataPaths(hidden, named []string) (paths []string) {
	v := &View{hidden: secretsAmong(hidden)}
	for _, name := range named {
		if _, err := os.Stat(name); err == nil && !v.isSaved(name) {
			continue
		}
		if v.isProvided(name) {
			paths = append(paths, name)
		}
	}
	return paths
}

func (v *View) isSaved(name string) bool {
	path := namedpath.Saved(name)
	return path != "" && !v.isFrozen(path)
}

// isProvided reports whether Onelease provides a lasting directory for a path. The nearest frozen ancestor decides.
// That is one of the path as it is named, since a new machine also lacks the links below it.
func (v *View) isProvided(name string) bool {
	for ancestor := filepath.Dir(name); ancestor != "/"; ancestor = filepath.Dir(ancestor) {
		dir, err := namedpath.Resolve(ancestor)
		if err != nil || !v.isFrozen(dir) {
			continue
		}
		if namedpath.SavingDir(dir) == "" || belongsToNode(dir) || namedpath.IsTemporary(dir) {
			return false
		}
		hasOwnDir := ancestor != filepath.Dir(name)
		return hasOwnDir || slices.Contains(v.hidden, dir)
	}
	return false
}

// temporaryDirs may be empty after a reboot.
var temporaryDirs = []string{"/dev/shm", "/run", "/tmp", "/var/tmp"}

// LastingPaths is like SavedPaths, but omits those that a reboot may remove.
func LastingPaths(hidden, named []string) []string {
	v := &View{hidden: secretsAmong(hidden)}
	return slices.DeleteFunc(slices.Clone(named), func(name string) bool { return !v.isSaved(name) || !v.isLasting(name) })
}

// isLasting reports whether an existing path outlasts a reboot. One beside Onelease's own files lasts as long as those.
func (v *View) isLasting(name string) bool {
	path, err := namedpath.Resolve(name)
	if err != nil {
		return false
	}
	for dir := filepath.Dir(path); dir != "/"; dir = filepath.Dir(dir) {
		if slices.Contains(temporaryDirs, dir) {
			return false
		}
		if v.isFrozen(dir) {
			break
		}
	}
	return true
}

// SavablePaths returns the named paths at which the program may have data, or may yet create a file. They have no links.
func SavablePaths(hidden, named []string) (paths []string) {
	v := &View{hidden: secretsAmong(hidden)}
	for _, name := range named {
		path := namedpath.Savable(name)
		if path == "" || v.isFrozen(path) {
			continue
		}

		trusted, _ := v.follow(name)
		isBelowHidden := slices.ContainsFunc(v.hidden, func(dir string) bool { return namedpath.IsBelow(path, dir) })
		if trusted != "" || !isBelowHidden { // otherwise the program may have linked to another's file
			paths = append(paths, path)
		}
	}
	return paths
}
