//go:build !linux

package statedir

// Enter does nothing on this system.
func Enter(dir string, keepRights bool) (leave func() error, err error) {
	return func() error { return nil }, nil
}

// AsCaller runs f.
func AsCaller(f func()) { f() }
