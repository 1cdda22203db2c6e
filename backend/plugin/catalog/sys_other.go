//go:build !unix

package catalog

import (
	"io/fs"
	"os"
)

// owner reports that a file's owner is unknown on this platform.
func owner(fs.FileInfo) (uid, gid int, ok bool) { return 0, 0, false }

// lock does nothing on this platform, so only one program at a time may change a catalog.
func lock(*os.File, bool) error { return nil }

// tryLock never succeeds on this platform, so that no program that may be running is deleted.
func tryLock(*os.File) bool { return false }
