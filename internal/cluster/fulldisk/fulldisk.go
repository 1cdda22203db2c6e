// Package fulldisk lets a test fail the writes of one Raft node among many in its process, as a full
// disk would. It does nothing unless Fill is called.
package fulldisk

import (
	"sync"
	"syscall"
)

var full sync.Map // by directory

// Fill makes Err fail for dir until free is called.
func Fill(dir string) (free func()) {
	full.Store(dir, true)
	return func() { full.Delete(dir) }
}

// Err returns the error of a write to dir, which is nil unless it has been filled.
func Err(dir string) error {
	if _, ok := full.Load(dir); ok {
		return syscall.ENOSPC
	}
	return nil
}
