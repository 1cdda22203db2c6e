package changes

import (
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A stamp identifies an inode and its last change.
type stamp struct {
	inode inodeKey
	ctime int64 // in nanoseconds
}

type inodeKey struct{ device, number uint64 }

func stampOf(info fs.FileInfo) stamp {
	stat := info.Sys().(*syscall.Stat_t)
	return stamp{inodeKey{uint64(stat.Dev), stat.Ino}, stat.Ctim.Nano()}
}

func linksOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Nlink) }

// isRecent reports whether another change could still get the same ctime.
func isRecent(ctime int64) bool {
	var now unix.Timespec
	if unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now) != nil {
		return true
	}

	age := time.Duration(now.Nano() - ctime)
	switch {
	case age < -time.Minute: // the clock has been set back
		return false
	case ctime%int64(time.Second) == 0: // the file system may store only seconds, or even ones
		return age < 2*time.Second
	}
	return age <= 0
}

// longestTick exceeds the step of the kernel's coarse clock.
const longestTick = 12 * time.Millisecond

// awaitTick waits briefly until a ctime is no longer recent, which saves reading its file again. It reports whether it is.
func awaitTick(ctime int64) (isPast bool) {
	if ctime%int64(time.Second) == 0 {
		return !isRecent(ctime)
	}

	const step = 500 * time.Microsecond
	for waited := time.Duration(0); waited < longestTick; waited += step {
		if !isRecent(ctime) {
			return true
		}
		pause := unix.NsecToTimespec(int64(step))
		_ = unix.Nanosleep(&pause, nil) // it waits for the kernel's clock; a signal only shortens it
	}
	return false
}

// hasWriter reports whether any process may have f open or mapped for writing. The kernel refuses a read lease then.
func hasWriter(f *os.File) bool {
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK); err != nil {
		return true
	}
	_, _ = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK) // closing f also ends it
	return false
}

// A visibility says how a file system reveals stores into shared mappings. Greater values reveal less.
type visibility int

const (
	// afterWriteback: the first store after the page was written back sets the ctime.
	afterWriteback visibility = iota
	// afterSync is the same, but the writeback may still be queued when sync_file_range returns.
	afterSync
	// hidesStores: a store may leave no trace, so files with writers are compared by content.
	hidesStores
	// hidesWriters: a lease does not even notice a mapping whose descriptor is closed, as on overlayfs. A file that a cut
	// has seen is assumed to have writers from then on.
	hidesWriters
)

const zfsMagic = 0x2fc12fc1

// visibilityOf trusts only the file systems that it knows.
func visibilityOf(dir string) (visibility, error) {
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}

	switch uint32(stat.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC:
		return afterWriteback, nil
	case unix.BTRFS_SUPER_MAGIC:
		return afterSync, nil
	case unix.TMPFS_MAGIC, unix.RAMFS_MAGIC, unix.F2FS_SUPER_MAGIC, zfsMagic:
		return hidesStores, nil
	}
	return hidesWriters, nil
}

// revealNextStore makes the next store into a mapping of f set its ctime, and reports whether that is possible.
func (v visibility) revealNextStore(f *os.File) bool {
	switch v {
	case afterWriteback:
		return unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT) == nil
	case afterSync:
		return unix.Fdatasync(int(f.Fd())) == nil
	}
	return false
}
