package unixsock

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
)

// SharePipes lets another user who gets these files from SendStdio also open them as /dev/stdin, /dev/stdout and
// /dev/stderr, for which Linux checks their permissions. It changes only unnamed pipes, which have no path but those of
// their holders in /proc. The caller must be their owner, or root.
func SharePipes(stdio [3]*os.File) {
	const othersRead, othersWrite = 0o004, 0o002
	sharePipe(stdio[0], othersRead)
	sharePipe(stdio[1], othersWrite)
	sharePipe(stdio[2], othersWrite)
}

func sharePipe(f *os.File, permissions fs.FileMode) {
	target, _ := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
	if !strings.HasPrefix(target, "pipe:") {
		return
	}

	if info, err := f.Stat(); err == nil {
		_ = f.Chmod(info.Mode().Perm() | permissions) // the descriptor itself works anyway
	}
}
