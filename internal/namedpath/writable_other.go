//go:build !linux

package namedpath

// IsWritable returns false, since only Linux runs plugins.
func IsWritable(string) bool { return false }
