package dircopy

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Inodes recognizes files under other names, which hard links and mounts give them. Its values are their own paths.
type Inodes map[[2]uint64]string

// Add adds a file or a directory. Below that it adds the directories, and the files that have several names, except for
// the directories that skip reports. Unreadable parts count as empty.
func (all Inodes) Add(path string, skip func(dir string) bool) {
	if info, err := os.Stat(path); err == nil {
		all.add(path, info, skip)
	}
}

func (all Inodes) add(path string, info fs.FileInfo, skip func(dir string) bool) {
	id := inodeOf(info).id
	if id == [2]uint64{} || all[id] != "" { // other systems than Linux have no id
		return
	}
	all[id] = path
	if !info.IsDir() {
		return
	}

	dir, err := os.Open(path)
	if err != nil {
		return
	}
	defer dir.Close()
	_ = eachName(dir, func(name string) error {
		child := filepath.Join(path, name)
		switch info, err := os.Lstat(child); {
		case err != nil:
		case inodeOf(info).isShared, info.IsDir() && !skip(child):
			all.add(child, info, skip)
		}
		return nil
	})
}

// find returns the path under which a file was added, or "".
func (all Inodes) find(info fs.FileInfo) string {
	path := all[inodeOf(info).id]
	if path == "" {
		return ""
	}
	if now, err := os.Stat(path); err != nil || !os.SameFile(now, info) { // its number has been reused
		return ""
	}
	return path
}

// SameDisk reports whether two files are on one file system.
func SameDisk(a, b fs.FileInfo) bool { return inodeOf(a).id[0] == inodeOf(b).id[0] }

// listingBatch is how many entries of a directory are read at a time.
const listingBatch = 256

// eachName calls f with the names in a directory, until that fails. Unlike os.ReadDir it does not hold all of them.
func eachName(dir *os.File, f func(name string) error) error {
	for {
		names, err := dir.Readdirnames(listingBatch)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}

		for _, name := range names {
			if err := f(name); err != nil {
				return err
			}
		}
	}
}
