package namedpath

import "golang.org/x/sys/unix"

// IsWritable reports whether this process may write to a path.
func IsWritable(path string) bool { return unix.Access(path, unix.W_OK) == nil }
