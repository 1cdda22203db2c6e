package ratchet

import (
	"bytes"
	"os"
	"os/exec"
	"os/signal"
	"testing"

	"golang.org/x/sys/unix"
)

// ranInChild runs the calling test in a child process and returns true. In the child it returns
// false. The limit of limitFiles applies to the whole process, so in the parent it could also fail a
// write to the log that "go test" keeps for its cache.
func ranInChild(t *testing.T) bool {
	t.Helper()
	const marker = "ONELEASE_FULL_DISK_CHILD"
	if os.Getenv(marker) != "" {
		signal.Ignore(unix.SIGXFSZ)
		return false
	}
	child := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$", "-test.v")
	child.Env = append(os.Environ(), marker+"=1")
	output, err := child.CombinedOutput()
	if err != nil || !bytes.Contains(output, []byte("--- PASS: "+t.Name())) {
		t.Errorf("the test did not pass in the child process (%v):\n%s", err, output)
	}
	return true
}

// limitFiles prevents files from growing beyond size, like a full disk.
func limitFiles(t *testing.T, size uint64) {
	t.Helper()
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	limit.Cur = min(size, limit.Max)
	if err := unix.Setrlimit(unix.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
}

// TestFileStoreFullDisk checks that a file that could not be replaced while the disk was full is
// replaced later. It would otherwise grow without bound.
func TestFileStoreFullDisk(t *testing.T) {
	if ranInChild(t) {
		return
	}
	store, _ := take(t, t.TempDir())
	put(t, store, 1, "one", false)
	store.file.limit = 1
	limitFiles(t, 0)
	err := store.sync(store.written)
	limitFiles(t, unix.RLIM_INFINITY)
	if err != nil {
		t.Fatal(err)
	}
	full := store.file.number
	store.file.limit = 1
	put(t, store, 1, "two", true)
	if store.file.number == full {
		t.Error("the file was not replaced after space became available")
	}
}

// TestCheckStore checks that CheckStore reports a full disk, and reports the recovery even without
// traffic. The session then continues.
func TestCheckStore(t *testing.T) {
	if ranInChild(t) {
		return
	}
	store, err := NewFileStore(t.TempDir(), [32]byte{1})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	a, b := newSide(t, Config{}), newSide(t, Config{Store: store})
	completeHandshake(t, a, b)
	a.open(t, b.seal(t, 3, Options{}))
	limitFiles(t, 0)
	opened, full := b.Open(a.seal(t, 4, Options{}), &b.m), b.CheckStore()
	limitFiles(t, unix.RLIM_INFINITY)
	if after := b.CheckStore(); opened == nil || full == nil || after != nil {
		t.Fatalf("on a full disk Open = %v, CheckStore = %v; afterwards CheckStore = %v; want two errors, then nil", opened, full, after)
	}
	b.open(t, a.seal(t, 5, Options{}))
	a.open(t, b.seal(t, 5, Options{}))
}
