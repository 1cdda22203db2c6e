package unixsock

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func modesOf(t *testing.T, stdio [3]*os.File) (modes [3]fs.FileMode) {
	t.Helper()
	for n, f := range stdio {
		info, err := f.Stat()
		if err != nil {
			t.Fatal(err)
		}
		modes[n] = info.Mode().Perm()
	}
	return modes
}

func TestSharePipes(t *testing.T) {
	var readers, writers [3]*os.File
	for n := range readers {
		var err error
		readers[n], writers[n], err = os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer readers[n].Close()
		defer writers[n].Close()
	}

	stdio := [3]*os.File{readers[0], writers[1], writers[2]}
	SharePipes(stdio)
	if got, want := modesOf(t, stdio), [3]fs.FileMode{0o604, 0o602, 0o602}; got != want {
		t.Errorf("modes = %v, want %v", got, want)
	}
}

func TestSharePipesKeepsNamedFilesPrivate(t *testing.T) {
	for name, kind := range map[string]uint32{"file": syscall.S_IFREG, "pipe:": syscall.S_IFIFO} {
		path := filepath.Join(t.TempDir(), name)
		if err := syscall.Mknod(path, kind|0o600, 0); err != nil {
			t.Fatal(err)
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()

		stdio := [3]*os.File{f, f, f}
		SharePipes(stdio)
		if got, want := modesOf(t, stdio), [3]fs.FileMode{0o600, 0o600, 0o600}; got != want {
			t.Errorf("modes of %q = %v, want %v", name, got, want)
		}
	}
}
