package plugindata

import (
	"os"
	"path/filepath"
	"slices"
)

// A plugin may also keep data at the paths that its settings name.

// namedFile, in Dir.Versions, has the result of NamedPaths, separated by NUL bytes.
const namedFile = "named-paths"

// NamedPaths returns the paths in the settings and variables of the plugin's confirmed version.
func (d Dir) NamedPaths() []string {
	if d == "" {
		return nil
	}
	return readList(filepath.Join(d.Versions(), namedFile))
}

// SetNamedPaths stores the result of NamedPaths. Unless that stays the same, Versions must exist.
func (d Dir) SetNamedPaths(paths []string) error {
	if d == "" || slices.Equal(paths, d.NamedPaths()) {
		return nil
	}
	return writeList(filepath.Join(d.Versions(), namedFile), paths)
}

// ContainsFile reports whether a path is a regular file, or a directory with more than empty folders, such as a new
// volume's lost+found.
func ContainsFile(path string) bool {
	return containsFile(path, map[string]bool{})
}

// containsFile searches each directory once, however many links lead to it.
func containsFile(path string, searched map[string]bool) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	if !info.IsDir() {
		return info.Mode().IsRegular()
	}

	path, err = filepath.EvalSymlinks(path)
	if err != nil || searched[path] {
		return false
	}
	searched[path] = true

	dir, err := os.Open(path)
	if err != nil {
		return false // the plugin could not read it either
	}
	defer dir.Close()

	for {
		names, err := dir.Readdirnames(1) // the first of many usually decides
		if err != nil {
			return false
		}
		if containsFile(filepath.Join(path, names[0]), searched) {
			return true
		}
	}
}
