//go:build !linux

package userfile

// hasPrivateACL is implemented only on Linux.
func hasPrivateACL(string) bool { return false }

// isReadOnlyMount is implemented only on Linux.
func isReadOnlyMount(string) bool { return false }
