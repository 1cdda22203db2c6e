package site

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// overwrite changes a file in place, and gives it the time of a reproducible build, as "cp -p" would.
func overwrite(t *testing.T, path, content string) {
	built := time.Unix(1_700_000_000, 0)
	testkit.Check(t, os.WriteFile(path, []byte(content), 0o644))
	testkit.Check(t, os.Chtimes(path, built, built))
}

func awaitSettled(t *testing.T, path string) {
	testkit.Until(t, "the file to settle", func() bool { return hasSettled(testkit.Must(os.Stat(path))) })
}

func TestOverwrittenFileGetsANewTag(t *testing.T) {
	newMachine := func() (http.Handler, string) {
		root := t.TempDir()
		return newHandler(Service{Root: root}, slog.New(slog.DiscardHandler)), filepath.Join(root, "file.bin")
	}
	h, path := newMachine()
	other, otherPath := newMachine()

	previous := `"none"`
	for release := range 50 {
		content := fmt.Sprintf("release %02d", release)
		overwrite(t, path, content)
		if release < 3 { // the others follow within one tick of the file system's clock
			awaitSettled(t, path)
		}

		resumed := requestFrom(h, "GET", "/file.bin", "Range: bytes=5-", "If-Range: "+previous)
		if resumed.Code != http.StatusOK || resumed.Body.String() != content {
			t.Fatalf("resuming the previous release = %d %q, want all of %q", resumed.Code, resumed.Body, content)
		}
		previous = resumed.Header().Get("ETag")

		overwrite(t, otherPath, content)
		if got := requestFrom(other, "GET", "/file.bin").Header().Get("ETag"); got != previous {
			t.Fatalf("tag of an equal file on another machine = %s, want %s", got, previous)
		}
	}
}

type countingReader struct {
	io.ReaderAt
	reads int
}

func (r *countingReader) ReadAt(b []byte, offset int64) (int, error) {
	r.reads++
	return r.ReaderAt.ReadAt(b, offset)
}

func TestUnchangedFileIsHashedOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file.bin")
	overwrite(t, path, "content")
	awaitSettled(t, path)
	f := testkit.Must(os.Open(path))
	defer f.Close()

	cache, reader := tags{known: map[string]*tag{}}, &countingReader{ReaderAt: f}
	testkit.Must(cache.get("file.bin", reader, testkit.Must(f.Stat())))
	first := reader.reads
	testkit.Must(cache.get("file.bin", reader, testkit.Must(f.Stat())))
	if first == 0 || reader.reads != first {
		t.Errorf("reads after one and two requests = %d and %d, want the same, and some", first, reader.reads)
	}
}
