package site

import (
	"io/fs"
	"syscall"
	"time"
)

// changeTime returns when a file was last changed. Unlike the modification time, no program can set it.
func changeTime(info fs.FileInfo) time.Time {
	return time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix())
}
