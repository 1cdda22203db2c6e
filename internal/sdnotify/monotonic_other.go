//go:build !linux

package sdnotify

import "time"

// monotonic returns 0, because this system has no systemd.
func monotonic() time.Duration { return 0 }
