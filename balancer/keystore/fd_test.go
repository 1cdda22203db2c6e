//go:build unix

package keystore

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/testkit"
)

// dup returns a descriptor of f without an os.File, like an inherited one.
func dup(t *testing.T, f *os.File) int {
	t.Helper()
	fd, err := unix.Dup(int(f.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	return fd
}

func TestPassphraseFD(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	w.WriteString("secret\n")
	w.Close()
	s, err := PassphraseFD(dup(t, r))
	if err != nil || !opens(t, s, "secret") {
		t.Errorf("PassphraseFD of a pipe = %v, %v; want the passphrase", s, err)
	}
	path := testkit.TempFile(t, "secret", "secret\n", 0o600)
	os.Chmod(path, 0o644)
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	if s, err := PassphraseFD(dup(t, f)); !errors.Is(err, ErrPermissions) || s != nil {
		t.Errorf("PassphraseFD of a world-readable file = %v, %v; want ErrPermissions", s, err)
	}
	if s, err := PassphraseFD(-1); !errors.Is(err, ErrInvalid) || s != nil {
		t.Errorf("PassphraseFD(-1) = %v, %v; want ErrInvalid", s, err)
	}
	const closed = 1 << 19
	if s, err := PassphraseFD(closed); err == nil || s != nil || !strings.Contains(err.Error(), fmt.Sprintf("%d< FILE", closed)) {
		t.Errorf("PassphraseFD of a closed descriptor = %v, %v; want an error with a hint", s, err)
	}
}
