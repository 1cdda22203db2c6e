package dircopy

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Space returns the bytes and inodes that this user can still use in a directory, and those of its file system. A total
// is 0 if it is unknown, as with some FUSE file systems.
func Space(dir string) (free, total Size) {
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) != nil {
		return Size{}, Size{}
	}
	free = Size{int64(stat.Bavail) * int64(stat.Bsize), int64(stat.Ffree)}
	total = Size{int64(stat.Blocks) * int64(stat.Bsize), int64(stat.Files)}
	return free, total
}

// Free returns the bytes that this user can still store in a directory, if that is known.
func Free(dir string) (bytes int64, known bool) {
	free, total := Space(dir)
	return free.Bytes, total.Bytes > 0
}

func inodeOf(info fs.FileInfo) inode {
	stat := info.Sys().(*syscall.Stat_t)
	return inode{
		id:       [2]uint64{uint64(stat.Dev), stat.Ino},
		isShared: stat.Nlink > 1 && !info.IsDir(),
		uid:      int(stat.Uid),
		gid:      int(stat.Gid),
		bytes:    stat.Blocks * 512,
	}
}

// mountUnescapes reverses the escapes of proc_pid_mountinfo(5).
var mountUnescapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// mountsIn returns the mount points on or below a path without links.
func mountsIn(dir string) (points []string, _ error) {
	table, err := os.ReadFile("/proc/self/mountinfo")
	for line := range strings.Lines(string(table)) {
		const pointField = 4
		fields := strings.Split(line, " ")
		if len(fields) <= pointField {
			continue
		}
		if point := mountUnescapes.Replace(fields[pointField]); IsWithin(point, dir) {
			points = append(points, point)
		}
	}
	return points, err
}

// access checks that this user has the permissions that a mode gives to the owner.
func access(path string, needed fs.FileMode) error { return unix.Access(path, uint32(needed>>6)) }

// MakePipe creates a named pipe that only this user can open.
func MakePipe(path string) error {
	if err := unix.Mkfifo(path, 0o600); err != nil {
		return &fs.PathError{Op: "mkfifo", Path: path, Err: err}
	}
	return nil
}

// findData returns the position and length of the first data from offset on. It changes the file's offset.
func findData(in *os.File, offset, size int64) (start, length int64) {
	start, err := in.Seek(offset, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return size, 0
	}
	if err != nil { // the file system does not report holes
		return offset, size - offset
	}
	end, err := in.Seek(start, unix.SEEK_HOLE)
	if err != nil {
		end = size
	}
	return start, end - start
}

// PunchHole frees a part of a file, and reports whether its file system could. The file may be closed concurrently.
func PunchHole(f *os.File, offset, length int64) (ok bool) {
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			ok = unix.Fallocate(int(fd), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length) == nil
		})
	}
	return ok
}

var errNoAttribute error = unix.ENODATA

// listAttributes returns the names of all extended attributes, each followed by a zero byte.
func listAttributes(f *os.File) (string, error) {
	return readSized(func(p []byte) (int, error) { return unix.Flistxattr(int(f.Fd()), p) })
}

func getAttribute(f *os.File, name string) (string, error) {
	return readSized(func(p []byte) (int, error) { return unix.Fgetxattr(int(f.Fd()), name, p) })
}

// readSized returns the result of a call that reports the needed size if it gets no buffer.
func readSized(call func([]byte) (int, error)) (string, error) {
	for {
		size, err := call(nil)
		if err != nil || size == 0 {
			return "", err
		}

		buffer := make([]byte, size)
		size, err = call(buffer)
		if err == nil {
			return string(buffer[:size]), nil
		}
		if err != unix.ERANGE { // which means that it has grown meanwhile
			return "", err
		}
	}
}

func setAttribute(f *os.File, name, value string) error {
	return unix.Fsetxattr(int(f.Fd()), name, []byte(value), 0)
}

func removeAttribute(f *os.File, name string) error { return unix.Fremovexattr(int(f.Fd()), name) }

// beginWriteback lets the disk work while the copy continues.
func beginWriteback(f *os.File) {
	_ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // Sync reports errors
}

const canSyncFileSystem = true

func syncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}
