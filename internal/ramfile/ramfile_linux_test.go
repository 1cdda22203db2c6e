package ramfile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

const testFormat = "test 1"

// start returns a File with two records, in a memory of its own.
func start(t *testing.T) (f *File, dir string) {
	dir = t.TempDir()
	t.Cleanup(Mount(filepath.Dir(dir), filepath.Join(t.TempDir(), "memory")))
	f, previous := open(t, dir, testFormat)
	if previous.Records != nil || previous.Err != nil {
		t.Fatalf("first Open found %+v, want nothing", previous)
	}
	testkit.Check(t, f.Replace([]byte("first secret")))
	testkit.Check(t, f.Append([]byte("second secret")))
	return f, dir
}

func open(t *testing.T, dir, format string) (*File, Previous) {
	t.Helper()
	f, previous, err := Open(dir, format)
	testkit.Check(t, err)
	t.Cleanup(f.Close)
	return f, previous
}

func copyDir(t *testing.T, dir string) string {
	copied := t.TempDir()
	testkit.Check(t, os.CopyFS(copied, os.DirFS(dir)))
	return copied
}

func TestRecordsSurviveRepeatedCrashes(t *testing.T) {
	f, dir := start(t)
	for range 3 {
		if content := testkit.Must(os.ReadFile(f.path)); bytes.Contains(content, []byte("secret")) {
			t.Fatalf("file = %q, want it encrypted", content)
		}
		f.Close()
		var previous Previous
		f, previous = open(t, dir, testFormat)
		if got := string(bytes.Join(previous.Records, []byte(", "))); got != "first secret, second secret" {
			t.Fatalf("records = %q, %v; want both", got, previous.Err)
		}
	}
	if files := testkit.Must(os.ReadDir(filepath.Dir(f.path))); len(files) != 1 {
		t.Errorf("files in memory = %v, want one", files)
	}
}

func TestOneTaker(t *testing.T) {
	f, dir := start(t)
	if _, previous := open(t, copyDir(t, dir), testFormat); previous.Records != nil {
		t.Error("a copy of the directory took the records of a running process")
	}

	f.Close()
	backup := copyDir(t, dir)
	f, previous := open(t, dir, testFormat)
	if len(previous.Records) != 2 {
		t.Errorf("the successor found %+v, want two records", previous)
	}
	f.Close()
	if _, previous := open(t, backup, testFormat); !errors.Is(previous.Err, ErrLost) {
		t.Errorf("a backup of the earlier run found %+v, want ErrLost", previous)
	}
}

func TestDamage(t *testing.T) {
	other, _ := start(t)
	foreign := testkit.Must(os.ReadFile(other.path))
	for _, test := range []struct {
		name, format string
		change       func([]byte) []byte
		want         int
	}{
		{"other version", "test 2", bytes.Clone, 0},
		{"empty", testFormat, func([]byte) []byte { return nil }, 0},
		{"foreign", testFormat, func([]byte) []byte { return foreign }, 0},
		{"flipped bit", testFormat, func(b []byte) []byte { return append(b[:len(b)-1], b[len(b)-1]^1) }, 0},
		{"repeated", testFormat, func(b []byte) []byte { return append(b, b...) }, 0},
		{"crash during Append", testFormat, func(b []byte) []byte { return b[:len(b)-1] }, 1},
	} {
		f, dir := start(t)
		f.Close()
		testkit.WriteFile(t, f.path, test.change(testkit.Must(os.ReadFile(f.path))), 0o600)
		_, previous := open(t, dir, test.format)
		if len(previous.Records) != test.want || (previous.Err != nil) != (test.want == 0) {
			t.Errorf("%s: found %+v, want %d records", test.name, previous, test.want)
		}
	}
}

func TestAbandonedFilesAreRemoved(t *testing.T) {
	f, _ := start(t)
	testkit.Check(t, os.Chtimes(f.path, time.Time{}, time.Now().Add(-lifetime-time.Second)))
	for _, inUse := range []bool{true, false} {
		open(t, t.TempDir(), testFormat)
		if _, err := os.Stat(f.path); (err == nil) != inUse {
			t.Errorf("old file, in use %v: Stat = %v, want it kept only while in use", inUse, err)
		}
		f.release()
	}
}

func TestOnlyPrivateMemoryIsUsed(t *testing.T) {
	runtime := filepath.Join(t.TempDir(), "onelease-up-site")
	testkit.Check(t, os.Mkdir(runtime, 0o700))
	t.Setenv("RUNTIME_DIRECTORY", runtime)
	dirs, _ := memoryDirs(t.TempDir())
	if used := len(dirs) > 0 && filepath.Dir(dirs[0]) == runtime; used != isMemory(runtime) {
		t.Errorf("directories = %v, want %s first if it is in memory, and otherwise not", dirs, runtime)
	}
	if isMemory("/proc") {
		t.Error("/proc counts as a tmpfs")
	}

	link := filepath.Join(t.TempDir(), "link")
	testkit.Check(t, os.Symlink(runtime, link))
	if MakePrivate(link) == nil {
		t.Error("a symbolic link was accepted")
	}
	testkit.Check(t, os.Chmod(runtime, 0o750))
	if MakePrivate(runtime) == nil {
		t.Error("a directory that others can read was accepted")
	}
}

func FuzzParse(f *testing.F) {
	c := newCodec([]byte("key"), testFormat)
	f.Add(c.appendRecord(c.appendRecord(nil, 0, []byte{0}), 1, []byte{1}))
	f.Add(c.appendRecord(nil, 1, []byte{1}))
	f.Fuzz(func(t *testing.T, content []byte) {
		records, _ := c.parse(content)
		for i, record := range records {
			if !bytes.Equal(record, []byte{byte(i)}) {
				t.Errorf("record %d = %x, which was not written there", i, record)
			}
		}
	})
}
