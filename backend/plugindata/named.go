package plugindata

import (
	"path/filepath"
	"slices"
)

// A plugin may also keep data at the paths that its settings name.

// namedFile, in Store.Versions, has the result of NamedPaths, separated by NUL bytes.
const namedFile = "named-paths"

// NamedPaths returns the paths in the settings and variables of the plugin's confirmed version.
func (d *Store) NamedPaths() []string {
	if d.dir == "" {
		return nil
	}
	return readList(filepath.Join(d.Versions(), namedFile))
}

// SetNamedPaths stores the result of NamedPaths. Unless that stays the same, Versions must exist.
func (d *Store) SetNamedPaths(paths []string) error {
	if d.dir == "" || slices.Equal(paths, d.NamedPaths()) {
		return nil
	}
	return writeList(filepath.Join(d.Versions(), namedFile), paths)
}
