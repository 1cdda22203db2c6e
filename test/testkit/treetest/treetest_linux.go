// Package treetest makes random trees of files, and compares them. It knows nothing of what a tree's data is.
//
//	from, to := treetest.Dir(t), treetest.Dir(t)
//	treetest.Mutate(r, from)
//	...
//	treetest.WantEqual(t, to, from, time.Second)
package treetest

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/testkit"
)

// Dir returns an empty directory without links in its path. It is removed even if it has read-only folders.
func Dir(t testing.TB) string {
	dir := filepath.Join(testkit.Must(filepath.EvalSymlinks(t.TempDir())), "data")
	testkit.Check(t, os.Mkdir(dir, 0o700))
	t.Cleanup(func() {
		_ = filepath.WalkDir(filepath.Dir(dir), func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				_ = os.Chmod(path, 0o700) // the removal reports a failure
			}
			return nil
		})
	})
	return dir
}

// names are few, so that entries often change their kind. Some resemble those that are no data.
var names = []string{"a", "b", "c", "a/a", "a/b", "b/a", "a/a/a", "caf\xe9", "lost+found", "lost+found/a", ".onelease-notes", "a/.onelease-named-0"}

// Mutate makes random changes: files with zeros, holes and extended attributes, folders, both kinds of link, named
// pipes and modes. Most attempts fail, which is expected.
func Mutate(r *rand.Rand, dir string) {
	root := testkit.Must(os.OpenRoot(dir))
	defer root.Close()

	for range 24 {
		name, other := names[r.IntN(len(names))], names[r.IntN(len(names))]
		path := filepath.Join(dir, name)
		if parent, err := root.Lstat(filepath.Dir(name)); err != nil || !parent.IsDir() {
			_ = root.Mkdir(filepath.Dir(name), 0o750)
			continue
		}

		switch r.IntN(14) {
		case 0:
			_ = root.RemoveAll(name)
		case 1:
			_ = root.Mkdir(name, 0o750)
		case 2:
			_ = root.Symlink(names[r.IntN(3)], name)
		case 3:
			_ = root.Rename(other, name)
		case 4, 5, 6:
			if info, err := root.Lstat(other); err == nil && info.Mode().IsRegular() {
				_ = root.Remove(name)
				_ = root.Link(other, name)
			}
		case 7:
			_ = root.Chmod(name, []fs.FileMode{0o500, 0o755}[r.IntN(2)])
		case 8:
			_ = unix.Mkfifo(path, 0o640)
		case 9:
			key := []string{"user.a", "user.b=%3D"}[r.IntN(2)]
			if unix.Lremovexattr(path, key) != nil {
				_ = unix.Lsetxattr(path, key, []byte("\x00\xff\n")[:r.IntN(4)], 0)
			}
		default:
			write(r, root, name)
		}
	}
}

func write(r *rand.Rand, root *os.Root, name string) {
	const unit = 8 << 10
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|syscall.O_NONBLOCK, 0o640)
	if err != nil {
		return
	}
	defer f.Close()

	offset := r.Int64N(8 * unit)
	if r.IntN(16) == 0 {
		offset += 1 << 20
	}
	_, _ = f.WriteAt(bytes.Repeat([]byte{byte(r.IntN(3))}, r.IntN(4*unit)), offset)

	switch r.IntN(5) {
	case 0:
		_ = f.Truncate(r.Int64N(10) * unit)
	case 1:
		_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, r.Int64N(4)*unit, 4*unit)
	}
}

// Contents describes each entry below a directory, with its time to the given precision.
func Contents(t testing.TB, dir string, precision time.Duration) map[string]string {
	all := map[string]string{}
	firstNames := map[uint64]string{}
	testkit.Check(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		name, info := path[len(dir):], testkit.Must(entry.Info())
		if info.Mode().Type() == fs.ModeSymlink {
			all[name] = "link to " + testkit.Must(os.Readlink(path))
			return nil
		}

		all[name] = fmt.Sprintf("%v %d %q", info.Mode(), info.ModTime().Truncate(precision).UnixNano(), attributesOf(path))
		if info.Mode().IsRegular() {
			inode := info.Sys().(*syscall.Stat_t).Ino
			if firstNames[inode] == "" {
				firstNames[inode] = name
			}
			all[name] += fmt.Sprintf(" %.8x as %s", sha256.Sum256(testkit.Must(os.ReadFile(path))), firstNames[inode])
		}
		return nil
	}))
	return all
}

func attributesOf(path string) map[string]string {
	all := map[string]string{}
	buffer := make([]byte, 1024)
	n, _ := unix.Llistxattr(path, buffer) // some file systems have none
	for name := range strings.SplitSeq(string(buffer[:max(n, 0)]), "\x00") {
		if strings.HasPrefix(name, "user.") {
			all[name] = string(buffer[:testkit.Must(unix.Lgetxattr(path, name, buffer))])
		}
	}
	return all
}

// WantEqual fails the test unless two directories have the same Contents.
func WantEqual(t testing.TB, dir, original string, precision time.Duration) {
	t.Helper()
	got, want := Contents(t, dir, precision), Contents(t, original, precision)
	for _, name := range slices.Concat(slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got))) {
		if got[name] != want[name] {
			t.Fatalf("entry %q = %q, want %q", name, got[name], want[name])
		}
	}
}

// BytesRead returns how many bytes the system calls of f read. f must not use other goroutines.
func BytesRead(f func()) int64 {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	count := func() (n int64) {
		testkit.Must(fmt.Sscanf(string(testkit.Must(os.ReadFile("/proc/thread-self/io"))), "rchar: %d", &n))
		return n
	}

	before := count()
	f()
	return count() - before
}

// onOwnThread calls f on a thread that then exits, so that f may restrict it.
func onOwnThread(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		f()
	}()
	<-done
}

// Unprivileged calls f without root's power to ignore modes. f must not use other goroutines.
func Unprivileged(f func()) {
	onOwnThread(func() {
		var none [2]unix.CapUserData
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
			panic(err)
		}
		f()
	})
}

// WithoutSetID calls f as under systemd's RestrictSUIDSGID. f must not use other goroutines.
func WithoutSetID(f func()) {
	const load, jump, exit = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	modeArguments := map[uint32]uint32{unix.SYS_FCHMOD: 1, unix.SYS_FCHMODAT: 2, unix.SYS_FCHMODAT2: 2, unix.SYS_MKDIRAT: 2, unix.SYS_MKNODAT: 2, unix.SYS_OPENAT: 3}
	allow := unix.SockFilter{Code: exit, K: unix.SECCOMP_RET_ALLOW}

	filter := []unix.SockFilter{{Code: load}} // the call's number
	for call, argument := range modeArguments {
		filter = append(filter,
			unix.SockFilter{Code: jump | unix.BPF_JEQ, K: call, Jf: 4},
			unix.SockFilter{Code: load, K: 16 + 8*argument},
			unix.SockFilter{Code: jump | unix.BPF_JSET, K: unix.S_ISUID | unix.S_ISGID, Jf: 1},
			unix.SockFilter{Code: exit, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
			allow)
	}
	filter = append(filter, allow)
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	onOwnThread(func() {
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			panic(err)
		}
		if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(program))); errno != 0 {
			panic(errno)
		}
		f()
	})
}
