//go:build unix

package accept

import "syscall"

// maxFiles is how many files this process may have open, 0 if that is not known.
func maxFiles() uint64 {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return uint64(limit.Cur) // signed on FreeBSD
}
