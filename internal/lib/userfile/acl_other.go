//go:build !linux

package userfile

// onlyForUs knows no access lists here.
func onlyForUs(string) bool { return false }

// isReadOnlyMount is implemented only on Linux.
func isReadOnlyMount(string) bool { return false }
