package cutfile

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/testkit"
)

// BenchmarkColdOpen reads a file that is not in the page cache, as a start does, or the first cut after a long pause.
func BenchmarkColdOpen(b *testing.B) {
	const size = 64 << 20
	path := filepath.Join(b.TempDir(), "files.db")
	testkit.Check(b, Create(path))
	f := testkit.Must(Open(path))
	ops := append(fileOps("f", 1, string(bytes.Repeat([]byte{1}, size))), Finish{})
	testkit.Check(b, f.Apply([]Record{{Position: Position{1, 1}, Entry: entry{0, 1, ops}.encode()}}))
	testkit.Check(b, f.Close())

	raw := testkit.Must(os.Open(path))
	defer raw.Close()
	b.SetBytes(size)
	for b.Loop() {
		testkit.Check(b, unix.Fadvise(int(raw.Fd()), 0, 0, unix.FADV_DONTNEED))
		testkit.Check(b, testkit.Must(Open(path)).Close())
	}
}
