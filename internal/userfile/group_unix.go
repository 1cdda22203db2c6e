//go:build unix

package userfile

import (
	"io/fs"
	"os/user"
	"strconv"
	"syscall"
)

// hasGroup reports whether a file belongs to the group with this name or ID.
func hasGroup(info fs.FileInfo, group string) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok || group == "" {
		return false
	}
	if named, err := user.LookupGroup(group); err == nil {
		group = named.Gid
	}
	return group == strconv.FormatUint(uint64(stat.Gid), 10)
}
