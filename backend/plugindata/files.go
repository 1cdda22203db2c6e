package plugindata

import (
	"io"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/dircopy"
)

// hasEntries reports whether there is anything in the state directory, or will be after Restore or Begin. A directory
// that cannot be read may have anything.
func (d *Store) hasEntries() bool {
	if d.has(undoName) || d.has(nextName) || d.IsReturning() {
		return true
	}
	if !d.has(dataName) {
		return false
	}

	dir, err := os.Open(d.Data())
	if err != nil {
		return true
	}
	defer dir.Close()

	for {
		entries, err := dir.ReadDir(1)
		if err != nil {
			return err != io.EOF
		}
		path := filepath.Join(d.Data(), entries[0].Name())
		if info, err := entries[0].Info(); err == nil && !belongsToVolume(path, info) {
			return true
		}
	}
}

// belongsToVolume reports whether an entry is the lost+found of a new file system.
func belongsToVolume(path string, info os.FileInfo) bool {
	return info.Name() == "lost+found" && !containsFile(path)
}

// containsFile reports whether a path is a regular file, or a directory with more than empty folders.
func containsFile(path string) bool { return findFile(path, map[string]bool{}) != "" }

// findFile returns a regular file at or below a path, or a folder that it may not search, or else "". It searches each
// directory once, however many links lead to it.
func findFile(path string, searched map[string]bool) string {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return ""
	case info.Mode().IsRegular():
		return path
	case !info.IsDir():
		return ""
	case dircopy.KindOf(path, info, false) == dircopy.Unreadable:
		return path
	}

	resolved, err := filepath.EvalSymlinks(path)
	if err != nil || searched[resolved] {
		return ""
	}
	searched[resolved] = true

	dir, err := os.Open(resolved)
	if err != nil {
		return ""
	}
	defer dir.Close()

	for {
		names, err := dir.Readdirnames(1) // the first of many usually decides
		if err != nil {
			return ""
		}
		if file := findFile(filepath.Join(path, names[0]), searched); file != "" {
			return file
		}
	}
}

// findContent is like findFile, for a named path and its companions. An empty file is only a lock or a placeholder.
func findContent(path string) string {
	if file := contentAt(path); file != "" {
		return file
	}

	dir := filepath.Dir(path)
	for _, name := range withCompanions(filepath.Base(path), dir) {
		if name != filepath.Base(path) && contentAt(filepath.Join(dir, name)) != "" {
			return filepath.Join(dir, name)
		}
	}
	return ""
}

func contentAt(path string) string {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Size() == 0 {
		return ""
	}
	return findFile(path, map[string]bool{})
}
