package plugindata

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/userfile"
)

// A release's copy also has the plugin's named paths. The directory of a named file may hold other programs' data, so
// only the file and its companions count: those whose names continue its own, such as db-wal and db.version.

// companionSeparators may follow a named file's name in that of a companion.
const companionSeparators = ".-~"

// namedPath returns the directory in which a copy has a named path. A link beside that, with originSuffix, has the path.
func namedPath(copy string, i int) string {
	return filepath.Join(copy, dircopy.Reserved+"named-"+strconv.Itoa(i))
}

// namedIn returns the Plan.Named of a copy.
func namedIn(copy string) []string { return originsIn(copy, namedPath) }

// chooseNamed omits the paths that another covers, and those in the state directory of any service.
func chooseNamed(paths []string) (chosen []string) {
	for _, path := range slices.Sorted(slices.Values(paths)) { // a directory sorts before its content
		covers := func(other string) bool { return dircopy.IsWithin(path, other) }
		if !slices.ContainsFunc(chosen, covers) && !isInServiceDir(path) {
			chosen = append(chosen, path)
		}
	}
	return chosen
}

// isShared reports whether another plugin that is being served names a path, or one within it. That keeps running
// during a release, so a restore would take its writes away.
func (d *Store) isShared(path string) bool {
	for other := range allStores {
		if other == d || other.servers.Load() == 0 {
			continue
		}
		for _, name := range other.NamedPaths() {
			resolved, _ := filepath.EvalSymlinks(name) // it may not exist yet
			if dircopy.IsWithin(cmp.Or(resolved, name), path) {
				return true
			}
		}
	}
	return false
}

func isInServiceDir(path string) bool {
	for dir := path; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if parent := filepath.Dir(dir); parent == ServicesDir(filepath.Dir(parent)) && userfile.Exists(filepath.Join(dir, versionsName)) {
			return true
		}
	}
	return false
}

// withCompanions returns a name, and the names of its companions in any of the directories. A companion is a regular
// file wherever it exists. A directory has none.
func withCompanions(name string, dirs ...string) []string {
	isOtherThanFile := func(name string) bool {
		return slices.ContainsFunc(dirs, func(dir string) bool {
			info, err := os.Lstat(filepath.Join(dir, name))
			return err == nil && !info.Mode().IsRegular()
		})
	}
	names := []string{name}
	if isOtherThanFile(name) {
		return names
	}

	for _, dir := range dirs {
		entries, _ := os.ReadDir(dir) // the plugin may be unable to list it too
		for _, entry := range entries {
			suffix, continuesName := strings.CutPrefix(entry.Name(), name)
			if continuesName && strings.IndexAny(suffix, companionSeparators) == 0 && !isOtherThanFile(entry.Name()) {
				names = append(names, entry.Name())
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// scanNamed returns what the copy of a named path takes.
func scanNamed(path string) (trees []dircopy.Tree) {
	dir := filepath.Dir(path)
	for _, name := range withCompanions(filepath.Base(path), dir) {
		trees = append(trees, dircopy.Scan(filepath.Join(dir, name)))
	}
	return trees
}

// copyNamed copies a named path, which need not exist, into the new directory to. A hidden file is no companion. A
// directory takes its place in the copy, so that a restore leaves it alone.
func copyNamed(c *dircopy.Copier, to, path string, hidden []string) error {
	if err := errors.Join(os.Mkdir(to, 0o700), os.Symlink(path, to+originSuffix)); err != nil {
		return err
	}

	dir := filepath.Dir(path)
	for _, name := range withCompanions(filepath.Base(path), dir) {
		var err error
		if slices.ContainsFunc(hidden, func(secret string) bool { return userfile.Same(secret, filepath.Join(dir, name)) }) {
			err = os.Mkdir(filepath.Join(to, name), 0o700)
		} else {
			err = c.CopyEntry(to, dir, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// revertNamed returns the wanted ones among a copy's named paths to that copy.
func revertNamed(copy, displaced string, wanted []string) error {
	for i, path := range namedIn(copy) {
		if !slices.Contains(wanted, path) {
			continue
		}

		dir, from := filepath.Dir(path), namedPath(copy, i)
		if err := prepareFolder(dir); err != nil {
			return err
		}
		if err := dircopy.RevertEntries(dir, from, namedPath(displaced, i), withCompanions(filepath.Base(path), dir, from)); err != nil {
			return err
		}
	}
	return nil
}
