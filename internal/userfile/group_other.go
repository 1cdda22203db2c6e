//go:build !unix

package userfile

import "io/fs"

func hasGroup(fs.FileInfo, string) bool { return false }
