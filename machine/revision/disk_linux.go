package revision

import (
	"os"

	"golang.org/x/sys/unix"
)

// reservedInodes is like reserve, for the number of files.
const reservedInodes = 256

func freeSpace(dir string) (bytes int64, known bool) {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil || fs.Blocks == 0 {
		return 0, false
	}
	if fs.Files > 0 && fs.Ffree < reservedInodes {
		return 0, true
	}
	return int64(fs.Bavail) * int64(fs.Bsize), true
}

func syncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Syncfs(int(f.Fd()))
}
