package dircopy

import "io/fs"

// HasOtherNames reports whether a file is a hard link.
func HasOtherNames(info fs.FileInfo) bool { return inodeOf(info).isShared }
