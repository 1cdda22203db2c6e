//go:build !linux

package statedir

import "io/fs"

// Enter does nothing on this system.
func Enter(dir string, keepRights bool) (leave func() error, err error) {
	return func() error { return nil }, nil
}

// AsCaller runs f.
func AsCaller(f func()) { f() }

// Become does nothing on this system.
func Become(dir string) (name string, err error) { return "", nil }

// Use returns use(path).
func Use[T any](path string, use func(path string) (T, error)) (T, error) { return use(path) }

// CheckPath returns nil on this system.
func CheckPath(path string) error { return nil }

// CheckLinks returns nil on this system.
func CheckLinks(dir string) error { return nil }

// HiddenFromOwner returns nil on this system.
func HiddenFromOwner(path string) func(fs.FileInfo) bool { return nil }
