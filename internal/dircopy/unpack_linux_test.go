package dircopy

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/tarstream"
	"github.com/onelease/onelease/test/testkit"
)

// sampleTree returns a directory with each kind of entry.
func sampleTree(t testing.TB) string {
	dir := testkit.Must(filepath.EvalSymlinks(t.TempDir()))
	testkit.WriteFile(t, dir+"/closed/db", "notes", 0o640)
	testkit.WriteFile(t, dir+"/sparse", "start", 0o600)
	testkit.Check(t, errors.Join(
		os.Truncate(dir+"/sparse", 8<<20),
		os.Link(dir+"/closed/db", dir+"/hard"),
		os.Symlink("closed/db", dir+"/soft"),
		MakePipe(dir+"/pipe"),
		os.Chtimes(dir+"/closed", time.Time{}, time.Unix(1e9, 0)),
		os.Chmod(dir+"/closed", 0o500),
	))
	t.Cleanup(func() { Remove(dir) })
	return dir
}

func archiveOf(t testing.TB, dir string) []byte {
	var archive bytes.Buffer
	a := Archiver{To: tarstream.NewWriter(&archive)}
	testkit.Check(t, errors.Join(a.Archive(context.Background(), dir), a.To.Close()))
	return archive.Bytes()
}

func TestUnpackUndoesArchive(t *testing.T) {
	from, to := sampleTree(t), filepath.Join(t.TempDir(), "data")
	t.Cleanup(func() { Remove(to) })
	testkit.Check(t, Unpack(t.Context(), to, bytes.NewReader(archiveOf(t, from))))

	for _, name := range []string{"closed", "closed/db", "hard", "soft", "pipe", "sparse"} {
		was, is := testkit.Must(os.Lstat(from+"/"+name)), testkit.Must(os.Lstat(to+"/"+name))
		keepsTime := is.Mode().Type() == fs.ModeSymlink || is.ModTime().Unix() == was.ModTime().Unix()
		if is.Mode() != was.Mode() || !keepsTime || (!is.IsDir() && !isEqual(from+"/"+name, to+"/"+name, was, is)) {
			t.Errorf("unpacked %s = %s, want %s with the same content", name, fs.FormatFileInfo(is), fs.FormatFileInfo(was))
		}
	}
	if !os.SameFile(testkit.Must(os.Stat(to+"/hard")), testkit.Must(os.Stat(to+"/closed/db"))) {
		t.Error("the hard link has become a second file")
	}
	if used := Scan(to).Bytes; used > 1<<20 {
		t.Errorf("the files take %d bytes, want the hole kept", used)
	}
}

// A temporary copy is gone when the operator reads of it.
func TestArchiveOfACopyNamesTheOrigin(t *testing.T) {
	origin, copied := testkit.Must(filepath.EvalSymlinks(t.TempDir())), testkit.Must(filepath.EvalSymlinks(t.TempDir()))
	for _, dir := range []string{origin, copied} {
		testkit.WriteFile(t, dir+"/file", "", 0o600)
		testkit.Check(t, errors.Join(os.Symlink(origin+"/file", dir+"/inside"), os.Symlink(os.DevNull, dir+"/outside")))
	}

	var warnings []string
	a := Archiver{To: tarstream.NewWriter(nil), Origin: origin, Warn: func(text string) { warnings = append(warnings, text) }}
	testkit.Check(t, a.Archive(t.Context(), copied))
	if len(warnings) != 1 || !strings.Contains(warnings[0], origin+"/outside") {
		t.Errorf("warnings = %q, want one about %s/outside", warnings, origin)
	}
}

// wantRefusal checks that an archive is refused, and leaves nothing in or beside its directory.
func wantRefusal(t *testing.T, name string, archive []byte) {
	t.Helper()
	parent := t.TempDir()
	checkErr := CheckArchive(bytes.NewReader(archive))
	err := Unpack(t.Context(), parent+"/data", bytes.NewReader(archive))
	if left := testkit.Must(os.ReadDir(parent)); !errors.Is(err, ErrArchive) || !errors.Is(checkErr, ErrArchive) || len(left) > 0 {
		t.Errorf("%s: Unpack = %v, CheckArchive = %v, left %v; want %v twice, and nothing left", name, err, checkErr, left, ErrArchive)
	}
}

func TestUnpackRefusesACutArchive(t *testing.T) {
	archive := archiveOf(t, sampleTree(t))
	for size := 0; size < len(archive); size += 256 {
		wantRefusal(t, "a cut archive", archive[:size])
	}
}

func TestUnpackRefusesForeignEntries(t *testing.T) {
	top := tar.Header{Name: "./", Typeflag: tar.TypeDir, Mode: 0o700}
	for name, headers := range map[string][]tar.Header{
		"another program's archive": {{Name: "README"}},
		"a parent":                  {top, {Name: "../escaped"}},
		"an absolute path":          {top, {Name: filepath.Join(t.TempDir(), "escaped")}},
		"a write through a link":    {top, {Name: "./up", Typeflag: tar.TypeSymlink, Linkname: ".."}, {Name: "./up/escaped"}},
		"a hard link that escapes":  {top, {Name: "./key", Typeflag: tar.TypeLink, Linkname: "../destination.dat"}},
		"a device":                  {top, {Name: "./null", Typeflag: tar.TypeChar}},
		"a reserved name":           {top, {Name: "./" + Reserved + "linked-0.origin", Typeflag: tar.TypeSymlink, Linkname: "/"}},
	} {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		for _, h := range headers {
			testkit.Check(t, w.WriteHeader(&h))
		}
		testkit.Check(t, w.Close())
		wantRefusal(t, name, archive.Bytes())
	}
	wantRefusal(t, "text", []byte(strings.Repeat("no archive\n", 200)))
}

func FuzzUnpack(f *testing.F) {
	f.Add(archiveOf(f, sampleTree(f)))
	f.Fuzz(func(t *testing.T, archive []byte) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // a hole may be huge
		defer cancel()
		parent := t.TempDir()
		err := Unpack(ctx, parent+"/data", bytes.NewReader(archive))
		if err == nil {
			testkit.Check(t, errors.Join(CheckArchive(bytes.NewReader(archive)), Remove(parent+"/data")))
		}
		if left := testkit.Must(os.ReadDir(parent)); len(left) > 0 {
			t.Errorf("Unpack = %v, and has left %v", err, left)
		}
	})
}
