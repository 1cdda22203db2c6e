package tempdir

import "io/fs"

// lock does nothing, since Windows has no systemd.
func lock(string) (unlock func()) { return func() {} }

// isForeign is false, since each user of Windows has a temporary directory of its own.
func isForeign(fs.FileInfo) bool { return false }

func isUnlocked(string) bool { return false }
