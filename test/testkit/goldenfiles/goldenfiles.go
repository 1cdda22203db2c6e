// Package goldenfiles reads the files that earlier releases have written, from the archives in test/released/testdata.
// A name begins with the release's number:
//
//	dir := goldenfiles.Unpack(t, "0.2/router")
//	token := goldenfiles.Read(t, "0.4/node.token")
package goldenfiles

import (
	"archive/tar"
	"compress/gzip"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// An entry is a file or a directory. In an archive, a directory precedes its contents.
type entry struct {
	name    string
	mode    fs.FileMode
	content []byte
}

// startDir is the tested package's directory, also after a test has left it.
var startDir, _ = os.Getwd() // without it, no archive is found

// archives caches a []entry for each release.
var archives sync.Map

// Unpack writes a file or a directory to a new temporary directory, and returns its path. The modes are those of the
// archive, whatever the umask: 0755 for directories and programs, and otherwise 0644.
func Unpack(t testing.TB, name string) string {
	t.Helper()
	name = path.Clean(name)
	root := filepath.Join(testkit.SocketDir(t), path.Base(name)) // a node creates its sockets there
	for _, e := range find(t, name) {
		target := filepath.Join(root, strings.TrimPrefix(e.name, name))
		if e.mode.IsDir() {
			testkit.Check(t, os.Mkdir(target, 0o700))
		} else {
			testkit.Check(t, os.WriteFile(target, e.content, 0o600))
		}
		testkit.Check(t, os.Chmod(target, e.mode.Perm()))
	}
	return root
}

// Read returns the content of a file.
func Read(t testing.TB, name string) string {
	t.Helper()
	e := find(t, path.Clean(name))[0]
	if e.mode.IsDir() {
		t.Fatalf("golden file %s is a directory", name)
	}
	return string(e.content)
}

// find returns the named entry, followed by those below it.
func find(t testing.TB, name string) (found []entry) {
	t.Helper()
	release, _, _ := strings.Cut(name, "/")
	if _, isCached := archives.Load(release); !isCached {
		entries, err := readArchive(release)
		if err != nil {
			t.Fatalf("read the golden files of release %s: %v", release, err)
		}
		archives.Store(release, entries)
	}

	entries, _ := archives.Load(release)
	for _, e := range entries.([]entry) {
		if strings.HasPrefix(e.name+"/", name+"/") {
			found = append(found, e)
		}
	}
	if len(found) == 0 {
		t.Fatalf("golden file %s does not exist", name)
	}
	return found
}

func readArchive(release string) (entries []entry, err error) {
	f, err := os.Open(filepath.Join(moduleRoot(), "test/released/testdata", release, "files.tar.gz"))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	uncompressed, err := gzip.NewReader(f)
	if err != nil {
		return nil, err
	}

	archive := tar.NewReader(uncompressed)
	for {
		header, err := archive.Next()
		if err == io.EOF {
			_, err = io.Copy(io.Discard, uncompressed) // verifies the checksum
			return entries, err
		}
		if err != nil {
			return nil, err
		}
		if header.Typeflag != tar.TypeReg && header.Typeflag != tar.TypeDir {
			return nil, fmt.Errorf("%s is neither a file nor a directory", header.Name)
		}

		content, err := io.ReadAll(archive)
		if err != nil {
			return nil, err
		}
		entries = append(entries, entry{path.Join(release, header.Name), header.FileInfo().Mode(), content})
	}
}

func moduleRoot() string {
	for dir := startDir; ; dir = filepath.Dir(dir) {
		_, err := os.Stat(filepath.Join(dir, "go.mod"))
		if err == nil || dir == filepath.Dir(dir) {
			return dir
		}
	}
}
