package plugindata

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/dircopy"
)

// linkedFolders chooses the folders elsewhere that are copied with the data, given the state directory without links, and
// the links in it. The choice does not depend on the links' names or order: of two nested folders it is the outer one.
// No folder overlaps a foreign path.
func linkedFolders(data string, links, foreign []string) (folders []dircopy.LinkedFolder) {
	var candidates []dircopy.LinkedFolder
	for _, link := range links {
		target, err := filepath.EvalSymlinks(link)
		if err == nil && isPrivateDir(target) {
			candidates = append(candidates, dircopy.LinkedFolder{Link: link, Path: target})
		}
	}

	// A folder sorts before those in it. Of its links, one that is no alias of another stands for it.
	aliasLast := func(f dircopy.LinkedFolder) int {
		if namesEntryOf(f.Link, data) {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(candidates, func(a, b dircopy.LinkedFolder) int {
		if a.Path != b.Path {
			return cmp.Compare(a.Path, b.Path)
		}
		return cmp.Compare(aliasLast(a), aliasLast(b))
	})

	taken := append(slices.Clone(foreign), data)
	for _, folder := range candidates {
		if !slices.ContainsFunc(taken, overlapping(folder.Path)) {
			folders = append(folders, folder)
			taken = append(taken, folder.Path)
		}
	}
	return folders
}

// overlapping returns a function that reports whether a path contains the given one, or lies within it.
func overlapping(path string) func(string) bool {
	return func(other string) bool { return dircopy.IsWithin(path, other) || dircopy.IsWithin(other, path) }
}

// foreignPaths returns the hidden paths and the site's directory, without their links. No link makes them data.
func (d *Store) foreignPaths(hidden []string) (resolved []string) {
	paths := slices.Clone(hidden)
	if parent := filepath.Dir(d.dir); parent == ServicesDir(filepath.Dir(parent)) {
		paths = append(paths, filepath.Dir(parent))
	}

	for _, path := range paths {
		if path == "" {
			continue
		}
		path, _ = filepath.Abs(path) // EvalSymlinks then fails
		if path, err := filepath.EvalSymlinks(path); err == nil {
			resolved = append(resolved, path)
		}
	}
	return resolved
}

// isPrivateDir reports whether a path is a directory of this user's that is not shared like /tmp.
func isPrivateDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir() && dircopy.IsOwn(info) && info.Mode()&fs.ModeSticky == 0
}

// namesEntryOf reports whether the text of a link names an entry of dir, which may be another link.
func namesEntryOf(link, dir string) bool {
	text, _ := os.Readlink(link) // the caller has followed it
	if !filepath.IsAbs(text) {
		text = filepath.Join(filepath.Dir(link), text)
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(filepath.Clean(text)))
	return err == nil && dircopy.IsWithin(parent, dir)
}
