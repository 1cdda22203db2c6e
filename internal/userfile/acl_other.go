//go:build !linux

package userfile

// HasACL is implemented only on Linux.
func HasACL(string) bool { return false }

// hasPrivateACL is implemented only on Linux.
func hasPrivateACL(string) bool { return false }

// isReadOnlyMount is implemented only on Linux.
func isReadOnlyMount(string) bool { return false }
