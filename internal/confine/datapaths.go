package confine

import (
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/namedpath"
)

// This file tells the named paths that may hold a program's data from those that it only reads or searches. The
// results are the same with and without Landlock, since another machine may have it.

// SavablePaths maps the named paths at which the program may have data, or may yet create a file, to the same without
// links. It omits directories that are shared with Onelease or with other users, such as $HOME and /tmp.
func SavablePaths(hidden, named []string) map[string]string {
	v := &View{hidden: secretsAmong(hidden)}
	paths := map[string]string{}
	for _, name := range named {
		path := namedpath.Savable(name)
		if path == "" || v.isFrozen(path) {
			continue
		}

		trusted, _ := v.follow(name)
		isBelowHidden := slices.ContainsFunc(v.hidden, func(dir string) bool { return namedpath.IsBelow(path, dir) })
		if trusted != "" || !isBelowHidden { // otherwise the program may have linked to another's file
			paths[name] = path
		}
	}
	return paths
}

// IsProvided reports whether Onelease provides a lasting directory for a path, so that the program would start empty on a
// new machine, instead of failing. That is one which MakeDirs would create, or a hidden one such as /var/lib/onelease.
func IsProvided(hidden []string, name string) bool {
	v := &View{hidden: secretsAmong(hidden)}

	// The nearest frozen ancestor decides. It is one of the path as it is named, since a new machine lacks the links too.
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

// IsLasting reports whether a path without links outlasts a reboot. One beside Onelease's own files lasts as long as those.
func IsLasting(hidden []string, path string) bool {
	v := &View{hidden: secretsAmong(hidden)}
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
