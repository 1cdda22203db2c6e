package testkit

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
)

// A Damage is what a failing disk does to a file.
type Damage struct {
	Name  string
	Apply func(path string) error
}

// Damages are the ways in which a whole file can be lost.
var Damages = []Damage{
	{"lost", os.RemoveAll},
	{"emptied", func(path string) error { return os.Truncate(path, 0) }},
	{"overwritten", func(path string) error {
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(path, bytes.Repeat([]byte{0xa5}, len(content)), 0)
	}},
}

// Files returns the regular files within dir, relative to it and sorted.
func Files(dir string) (names []string) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error { // the function returns no error
		if err == nil && entry.Type().IsRegular() {
			names = append(names, Must(filepath.Rel(dir, path)))
		}
		return nil
	})
	return names
}
