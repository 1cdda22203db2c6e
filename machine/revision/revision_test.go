package revision

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/plugins/site"
	"github.com/onelease/onelease/test/testkit"
)

func writeTree(t *testing.T, root string, files map[string]string) string {
	for name, content := range files {
		testkit.Check(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755))
		testkit.WriteFile(t, filepath.Join(root, name), content, 0o644)
	}
	return root
}

func bundleOf(t *testing.T, root string) *Bundle {
	t.Helper()
	b := NewBundle("")
	b.Parts = []Part{{Key: "root", Kind: Directory}}
	testkit.Check(t, b.AddDirectory(t.Context(), &b.Parts[0], &site.Service{Root: root}))
	return b
}

// install returns the path of a bundle's first part, and the number of objects that were sent.
func install(t *testing.T, s *Store, b *Bundle) (path string, sent int, err error) {
	digest := testkit.Must(b.Seal())
	err = s.Fetch(t.Context(), digest, func(w io.Writer, objects []Digest) error {
		sent += len(objects)
		return b.Send(w, objects)
	})
	if err != nil {
		return "", 0, err
	}
	installed, err := s.Install(t.Context(), digest)
	if err != nil {
		return "", 0, err
	}
	return installed.Path(b.Parts[0]), sent, nil
}

func filesIn(t *testing.T, dir string) (names []string) {
	testkit.Check(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			names = append(names, name)
		}
		return err
	}))
	return names
}

func TestShipsOnlyWhatIsServed(t *testing.T) {
	root := writeTree(t, t.TempDir(), map[string]string{
		"index.html": "home", "CNAME": "short", "docs/a \"b\"\n.txt": "odd", ".well-known/x": "public",
		".env": "secret", ".git/config": "secret", "state/ledger.bin": "secret", "state/peers.txt": "secret",
		"photo.jpg": string(testkit.Keys(t).Bytes()), "up.txt": "dir = 'a'\nkeys = 'b'",
	})
	testkit.WriteFile(t, filepath.Join(root, "password"), "secret", 0o600)
	outside := testkit.TempFile(t, "outside.txt", "secret", 0o644)
	for name, target := range map[string]string{"alias.html": "index.html", "out.txt": outside, "up": "..", "docs/loop": "..", "peers.txt": "state/peers.txt"} {
		testkit.Check(t, os.Symlink(target, filepath.Join(root, name)))
	}

	dir, _, err := install(t, NewStore(t.TempDir()), bundleOf(t, root))
	testkit.Check(t, err)
	want := []string{".well-known/x", "CNAME", "alias.html", "docs/a \"b\"\n.txt", "index.html"}
	if got := filesIn(t, dir); !slices.Equal(got, want) {
		t.Errorf("installed files = %q, want %q", got, want)
	}

	served := func(root string) Digest { return Fingerprint{}.Update(t.Context(), &site.Service{Root: root}).Content }
	if served(dir).IsZero() || served(dir) != served(root) {
		t.Errorf("fingerprint of the copy = %v, want that of the source, %v", served(dir), served(root))
	}
}

func TestHiddenFilesStayHidden(t *testing.T) {
	all := []string{"draft.html", "index.html", "old/a/b.html"}
	for rootMode, want := range map[fs.FileMode][]string{0o755: {"index.html"}, 0o700: all} {
		root := writeTree(t, t.TempDir(), map[string]string{all[0]: "a", all[1]: "b", all[2]: "c"})
		for name, mode := range map[string]fs.FileMode{".": rootMode, "index.html": 0o644, "draft.html": 0o600, "old": 0o700} {
			testkit.Check(t, os.Chmod(filepath.Join(root, name), mode))
		}

		b := NewBundle("")
		b.Hidden = func(info fs.FileInfo) bool { return info.Mode()&0o004 == 0 }
		b.Parts = []Part{{Key: "root", Kind: Directory}}
		testkit.Check(t, b.AddDirectory(t.Context(), &b.Parts[0], &site.Service{Root: root}))
		dir, _, err := install(t, NewStore(t.TempDir()), b)
		testkit.Check(t, err)
		if got := filesIn(t, dir); !slices.Equal(got, want) {
			t.Errorf("files from a root with mode %v = %q, want %q", rootMode, got, want)
		}
	}
}

func TestSendsOnlyChangesAndPrunes(t *testing.T) {
	s, files := NewStore(t.TempDir()), map[string]string{}
	for i := range 20 {
		files[fmt.Sprint("dir/", i, ".html")] = fmt.Sprint(i)
	}
	root := writeTree(t, t.TempDir(), files)
	_, _, err := install(t, s, bundleOf(t, root))
	testkit.Check(t, err)

	next := bundleOf(t, writeTree(t, root, map[string]string{"dir/7.html": "changed"}))
	if _, sent, err := install(t, s, next); sent != 3 || err != nil {
		t.Errorf("one change sent %d objects, %v; want the manifest, the listing and the file", sent, err)
	}

	testkit.Check(t, s.Prune(func() []Digest { return []Digest{testkit.Must(next.Seal())} }))
	if got, want := len(filesIn(t, s.dir)), 2+2*len(files); got != want {
		t.Errorf("%d files remain after pruning, want %d: one revision and its links", got, want)
	}
}

func TestListingCannotEscape(t *testing.T) {
	top := t.TempDir()
	for _, name := range []string{"../../../../escaped", filepath.Join(top, "escaped"), "a/../../escaped", "..", ".", "", "a//b", `..\escaped`, "a\x00", strings.Repeat("a/", 600) + "a"} {
		b := NewBundle("")
		listing := entry{b.addInline([]byte("x")), 1, name}.appendTo(nil)
		b.Parts = []Part{{Kind: Directory, Digest: b.addInline(listing)}}
		if _, _, err := install(t, NewStore(filepath.Join(top, "store")), b); !errors.Is(err, ErrInvalid) {
			t.Errorf("installing the name %.30q returned %v, want ErrInvalid", name, err)
		}
	}

	b := NewBundle("")
	b.Parts = []Part{{Kind: "../escaped"}}
	if _, err := b.Seal(); !errors.Is(err, ErrInvalid) {
		t.Errorf("a kind with a path returned %v, want ErrInvalid", err)
	}
}

func expectError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("error = %v, want one with %q", err, want)
	}
}

func TestRefusals(t *testing.T) {
	s, root := NewStore(t.TempDir()), writeTree(t, t.TempDir(), map[string]string{"a.html": "a"})
	b := bundleOf(t, root)
	writeTree(t, root, map[string]string{"a.html": "b"})
	_, _, err := install(t, s, b)
	expectError(t, err, "has changed")

	forged := append(binary.BigEndian.AppendUint64(make([]byte, len(Digest{})), 1), 'x')
	expectError(t, s.Receive(bytes.NewReader(forged)), "another digest")

	b = NewBundle("")
	testkit.Check(t, os.Truncate(filepath.Join(root, "a.html"), MaxBytes+1))
	expectError(t, b.AddDirectory(t.Context(), new(Part), &site.Service{Root: root}), "at most 4 GiB")
	if len(b.paths) > 0 {
		t.Errorf("files read before the refusal = %v, want none", b.paths)
	}

	listing := bytes.Repeat(entry{name: "d"}.appendTo(nil), MaxFiles+1)
	b.Parts = []Part{{Kind: Directory, Digest: b.addInline(listing)}}
	_, _, err = install(t, s, b)
	expectError(t, err, "at most 200000 files")

	header := elf.Header64{Ident: [16]byte{0x7f, 'E', 'L', 'F', 2, 1, 1}, Machine: uint16(elf.EM_SPARCV9), Version: 1}
	b.Parts = []Part{{Kind: Program, Digest: b.addInline(testkit.Must(binary.Append(nil, binary.LittleEndian, header)))}}
	_, _, err = install(t, s, b)
	expectError(t, err, "architecture sparcv9")
}

func FuzzObjects(f *testing.F) {
	b, stream := NewBundle("text"), new(bytes.Buffer)
	b.Parts = []Part{{Kind: Settings, Text: "a = 1"}}
	f.Add(b.inline[testkit.Must(b.Seal())])
	f.Add(entry{Digest{1}, 5, "a/b"}.appendTo(nil))
	testkit.Check(f, b.Send(stream, b.Objects()))
	f.Add(stream.Bytes())

	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = parseManifest(data)
		_ = readStream(bytes.NewReader(data), func(d Digest, size int64, r io.Reader) error { return copyObject(io.Discard, r, d, size, nil) })
		_ = readListing(bytes.NewReader(data), func(e entry) error {
			if !strings.HasPrefix(filepath.Join("/top", e.name), "/top/") {
				t.Errorf("accepted the name %q, which leaves its directory", e.name)
			}
			return nil
		})
	})
}
