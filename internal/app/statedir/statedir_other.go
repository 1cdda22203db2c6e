//go:build !linux

package statedir

import "io/fs"

// Enter does nothing on this system.
func Enter(dir string, keepRights bool) (leave func() error, err error) {
	return func() error { return nil }, nil
}

// AsCaller runs f.
func AsCaller(f func()) { f() }

// HiddenFromOwner returns nil on this system.
func HiddenFromOwner(path string) func(fs.FileInfo) bool { return nil }
