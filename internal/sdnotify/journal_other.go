//go:build !linux

package sdnotify

import "io"

// IsJournal reports false, since only Linux has systemd.
func IsJournal(io.Writer) bool { return false }
