package plugindata

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/dircopy"
)

// linkedFolders chooses the folders elsewhere that count as data, given the state directory without links.
// A release's copy, its restore and an archive all have these. The choice does not depend on the links' names or
// order: of two nested folders it is the outer one. No folder overlaps a hidden path.
func (d Dir) linkedFolders(data string, hidden []string) (folders []dircopy.LinkedFolder) {
	var candidates []dircopy.LinkedFolder
	for _, link := range dircopy.Scan(data).Links {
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

	taken := d.foreignPaths(data, hidden)
	for _, folder := range candidates {
		overlaps := func(other string) bool {
			return dircopy.IsWithin(folder.Path, other) || dircopy.IsWithin(other, folder.Path)
		}
		if !slices.ContainsFunc(taken, overlaps) {
			folders = append(folders, folder)
			taken = append(taken, folder.Path)
		}
	}
	return folders
}

// foreignPaths returns the paths that no linked folder may overlap, without their links.
func (d Dir) foreignPaths(data string, hidden []string) (resolved []string) {
	paths := append(slices.Clone(hidden), data, string(d))
	if parent := filepath.Dir(string(d)); parent == ServicesDir(filepath.Dir(parent)) {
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
