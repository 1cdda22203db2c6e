package cutfile

import (
	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// allowReadahead reverses bbolt's MADV_RANDOM. Files are read whole, and with that advice each 4 KiB that is not cached
// would wait for the disk, while the program is frozen.
func allowReadahead(db *bolt.DB) {
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, db.Info().Data, mappingSize, unix.MADV_NORMAL) // it is only advice
}
