package confine

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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
	path, err := resolve(name)
	if err != nil || isBelow(name, "/proc") {
		return false
	}
	return savingDir(path) != "" && !v.isFrozen(path) && !isTemporary(path)
}

// isProvided reports whether Onelease provides a lasting directory for a path. The nearest frozen ancestor decides.
// That is one of the path as it is named, since a new machine also lacks the links below it.
func (v *View) isProvided(name string) bool {
	for ancestor := filepath.Dir(name); ancestor != "/"; ancestor = filepath.Dir(ancestor) {
		dir, err := resolve(ancestor)
		if err != nil || !v.isFrozen(dir) {
			continue
		}
		if savingDir(dir) == "" || belongsToNode(dir) || isTemporary(dir) {
			return false
		}
		hasOwnDir := ancestor != filepath.Dir(name)
		return hasOwnDir || slices.Contains(v.hidden, dir)
	}
	return false
}

// isTemporary reports whether a path is in /run, or is a directory like /tmp. A reboot may empty those.
func isTemporary(path string) bool {
	if path == "/run" || isBelow(path, "/run") {
		return true
	}
	info, err := os.Stat(path)
	return err == nil && info.Mode()&fs.ModeSticky != 0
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
	path, err := resolve(name)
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

// installedDirs hold programs and their resources, which only root could change.
var installedDirs = []string{"/sys", "/usr/bin", "/usr/lib", "/usr/share"}

// SavablePaths returns the named paths at which the program may have data, or may yet create a file. They have no links.
func SavablePaths(hidden, named []string) (paths []string) {
	v := &View{hidden: secretsAmong(hidden)}
	for _, name := range named {
		path := v.savablePath(name)
		isInstalled := slices.ContainsFunc(installedDirs, func(dir string) bool { return path == dir || isBelow(path, dir) })
		if path == "" || isInstalled || slices.Contains(systemDirs, path) {
			continue
		}

		trusted, _ := v.follow(name)
		isBelowHidden := slices.ContainsFunc(v.hidden, func(dir string) bool { return isBelow(path, dir) })
		if trusted != "" || !isBelowHidden { // otherwise the program may have linked to another's file
			paths = append(paths, path)
		}
	}
	return paths
}

// savablePath resolves a named path that the program could change or create, and otherwise returns "".
func (v *View) savablePath(name string) string {
	if v.isSaved(name) {
		path, _ := resolve(name)
		return path
	}
	if _, err := os.Stat(name); !errors.Is(err, fs.ErrNotExist) || isBelow(name, "/proc") {
		return ""
	}

	dir, err := resolve(filepath.Dir(name))
	if err != nil || dir == "/" || savingDir(dir) != dir || isLikelyURL(name, dir) {
		return ""
	}
	return filepath.Join(dir, filepath.Base(name))
}
