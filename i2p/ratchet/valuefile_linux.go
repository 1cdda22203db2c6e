package ratchet

import (
	"crypto/sha256"
	"encoding/binary"
	"os"

	"golang.org/x/sys/unix"
)

const (
	identitySize = 24
	bootSize     = 16
)

// identityOf returns a value that distinguishes a file from its copies: its inode number and birth
// time. It is zero if the file system does not record both.
func identityOf(f *os.File) (id [identitySize]byte) {
	var stat unix.Statx_t
	if err := unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_INO|unix.STATX_BTIME, &stat); err != nil || stat.Mask&unix.STATX_BTIME == 0 {
		return id
	}
	binary.BigEndian.PutUint64(id[:], stat.Ino)
	binary.BigEndian.PutUint64(id[8:], uint64(stat.Btime.Sec))
	binary.BigEndian.PutUint32(id[16:], stat.Btime.Nsec)
	return id
}

// bootID returns a value that changes whenever the machine boots, or zero if it is unknown.
func bootID() (id [bootSize]byte) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return id
	}
	sum := sha256.Sum256(b)
	copy(id[:], sum[:])
	return id
}

func isWritable(f *os.File) bool {
	var stat unix.Stat_t
	return unix.Fstat(int(f.Fd()), &stat) == nil && stat.Mode&0o200 != 0
}
