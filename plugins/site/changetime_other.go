//go:build !linux

package site

import (
	"io/fs"
	"time"
)

// changeTime returns the modification time, since each system has another field for the time of the last change.
func changeTime(info fs.FileInfo) time.Time { return info.ModTime() }
