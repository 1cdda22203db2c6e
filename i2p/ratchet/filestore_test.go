package ratchet

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"
)

func openStore(t testing.TB, dir string) *FileStore {
	t.Helper()
	store, err := NewFileStore(dir, [32]byte{1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return store
}

func take(t testing.TB, dir string) (*FileStore, map[uint64]string) {
	t.Helper()
	store := openStore(t, dir)
	values, err := store.Take()
	if err != nil {
		t.Fatal(err)
	}
	found := map[uint64]string{}
	for key, value := range values {
		found[key] = string(value)
	}
	return store, found
}

func put(t testing.TB, store *FileStore, key uint64, value string, sync bool) {
	t.Helper()
	if err := store.Put(key, []byte(value), sync); err != nil {
		t.Fatal(err)
	}
}

// TestFileStore checks that the next holder finds the newest values, and locks out the previous
// holder even though that one did not close the store.
func TestFileStore(t *testing.T) {
	dir := t.TempDir()
	want := map[uint64]string{1: "one", 2: "zwei"}
	first, found := take(t, dir)
	if len(found) > 0 {
		t.Errorf("a new store contains %v, want nothing", found)
	}
	put(t, first, 1, "one", true)
	put(t, first, 2, "two", true)
	put(t, first, 2, "zwei", false)
	put(t, first, 3, "three", false)
	if err := first.Delete(3, 4); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		second, found := take(t, dir)
		if !maps.Equal(found, want) {
			t.Errorf("Take = %v, want %v", found, want)
		}
		if err := first.Check(); !errors.Is(err, ErrTakenOver) {
			t.Errorf("Check by the previous holder = %v, want ErrTakenOver", err)
		}
		if err := first.Put(1, []byte("late"), false); !errors.Is(err, ErrTakenOver) {
			t.Errorf("Put by the previous holder = %v, want ErrTakenOver", err)
		}
		first = second
	}
	if files, _ := os.ReadDir(dir); len(files) != 2 {
		t.Errorf("directory has %d files, want one and its marker", len(files))
	}
}

// TestFileStoreTakenAtOnce checks that, when several stores take over concurrently, each that
// succeeds finds all values, and exactly one remains the holder.
func TestFileStoreTakenAtOnce(t *testing.T) {
	dir := t.TempDir()
	store, _ := take(t, dir)
	put(t, store, 1, "one", true)
	stores := make([]*FileStore, 8)
	var all sync.WaitGroup
	for i := range stores {
		stores[i] = openStore(t, dir)
		all.Go(func() {
			values, err := stores[i].Take()
			if err != nil && !errors.Is(err, ErrTakenOver) {
				t.Errorf("Take: %v", err)
			}
			if err == nil && string(values[1]) != "one" {
				t.Errorf("Take = %v, want \"one\" at key 1", values)
			}
		})
	}
	all.Wait()
	holders := 0
	for _, store := range stores {
		if store.Put(2, []byte("two"), true) == nil {
			holders++
		}
	}
	if holders != 1 {
		t.Errorf("%d stores can still write after concurrent takeovers, want 1", holders)
	}
}

func TestFileStoreDamage(t *testing.T) {
	newest := func(dir string) string {
		files, err := filepath.Glob(filepath.Join(dir, filePrefix+"*"))
		if err != nil || len(files) != 1 {
			t.Fatalf("store files = %v, %v; want exactly one", files, err)
		}
		return files[0]
	}
	for name, test := range map[string]struct {
		damage func(path string, content []byte) error
		want   int
	}{
		"nothing": {func(string, []byte) error { return nil }, 10},
		"last value incomplete": {func(path string, content []byte) error {
			return os.Truncate(path, int64(len(content)-28-3))
		}, 9},
		"a value changed": {func(path string, content []byte) error {
			content[len(content)/2] ^= 1
			return overwrite(path, content)
		}, 0},
		"restored from a backup": {func(path string, content []byte) error {
			return errors.Join(os.Remove(path), os.WriteFile(path, content, 0o600))
		}, 0},
		"a power cut": {func(path string, content []byte) error {
			// Remove the last value, which marks the file as closed, and clear the boot ID as if
			// the machine had rebooted.
			copy(content[headerSize-bootSize:], make([]byte, bootSize))
			return errors.Join(overwrite(path, content), os.Truncate(path, int64(len(content)-28)))
		}, 0},
		"closed, then rebooted": {func(path string, content []byte) error {
			copy(content[headerSize-bootSize:], make([]byte, bootSize))
			return overwrite(path, content)
		}, 10},
		"empty": {func(path string, _ []byte) error { return os.Truncate(path, 0) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			if runtime.GOOS != "linux" && (name == "restored from a backup" || name == "a power cut") {
				t.Skip("detected only on Linux")
			}
			dir := t.TempDir()
			store, _ := take(t, dir)
			for i := range uint64(10) {
				put(t, store, i, fmt.Sprint("value ", i), false)
			}
			store.Close()
			content, err := os.ReadFile(newest(dir))
			if err == nil {
				err = test.damage(newest(dir), content)
			}
			if err != nil {
				t.Fatal(err)
			}
			if _, found := take(t, dir); len(found) != test.want {
				t.Errorf("Take returned %d values, want %d", len(found), test.want)
			}
		})
	}
}

// overwrite replaces a file's content in place, which keeps its identity.
func overwrite(path string, content []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Close())
}

// TestFileStoreReplaced checks that a file full of outdated values is replaced while it is in use.
func TestFileStoreReplaced(t *testing.T) {
	dir := t.TempDir()
	store, _ := take(t, dir)
	put(t, store, 1, "one", false)
	store.file.limit = 2048
	for i := range 200 {
		put(t, store, 2, fmt.Sprint("value ", i), i%10 == 9)
		if i == 100 {
			store.file.limit = 2048
		}
	}
	if store.file.number != 3 {
		t.Errorf("file number = %d, want 3", store.file.number)
	}
	if _, found := take(t, dir); found[1] != "one" || found[2] != "value 199" {
		t.Errorf("Take = %v, want the newest values", found)
	}
	if err := store.Put(1, nil, true); !errors.Is(err, ErrTakenOver) {
		t.Errorf("Put by the previous holder = %v, want ErrTakenOver", err)
	}
}

// TestTakeover checks that a process that hung while another took over can neither seal nor open
// messages.
func TestTakeover(t *testing.T) {
	dir := t.TempDir()
	a, b := newSide(t, Config{}), newSide(t, Config{Store: openStore(t, dir)})
	a.dial(t, b)
	b.open(t, a.seal(t, 1, Options{}))
	a.open(t, b.seal(t, 1, Options{}))
	b.open(t, a.seal(t, 2, Options{}))
	a.open(t, b.seal(t, 2, Options{}))
	old := *b
	b.start(t, Config{Key: old.key, Store: openStore(t, dir)})
	time.Sleep(checkInterval) // the old process has hung for longer than it caches the store's answer
	if garlic, err := old.session.Seal(nil, clove(3), Options{}); !errors.Is(err, ErrTakenOver) {
		t.Errorf("Seal by the old process: %d bytes, %v, want ErrTakenOver", len(garlic), err)
	}
	if err := old.Open(a.seal(t, 4, Options{}), &old.m); !errors.Is(err, ErrTakenOver) {
		t.Errorf("Open by the old process: %v, want ErrTakenOver", err)
	}
	b.open(t, a.seal(t, 5, Options{}))
	a.open(t, b.seal(t, 6, Options{}))
}

// BenchmarkFileStore measures the cost of a store: one reservation per batch of sealed messages,
// and one position per opened message.
func BenchmarkFileStore(b *testing.B) {
	benchmarkSealOpen(b, newSide(b, Config{Store: openStore(b, b.TempDir())}), newSide(b, Config{Store: openStore(b, b.TempDir())}))
}
