package dirsync

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/testkit"
)

// A pair is a Sender and a Receiver, which counts the bytes of files that it gets.
type pair struct {
	t        *testing.T
	sender   *Sender
	receiver *Receiver
	sent     int
}

func connect(t *testing.T, from, to string) *pair {
	p := &pair{t: t, sender: NewSender(from), receiver: testkit.Must(NewReceiver(to))}
	t.Cleanup(func() { p.receiver.Close() })
	testkit.Check(t, p.receiver.Describe(t.Context(), p.sender.Learn))
	return p
}

func (p *pair) apply(c *Change) error {
	p.sent += len(c.Data)
	return p.receiver.Apply(c)
}

func (p *pair) finish() { testkit.Check(p.t, p.sender.Finish(p.t.Context(), p.apply, nil)) }

// newDir returns a directory that is removed even if it has read-only folders.
func newDir(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "data")
	testkit.Check(t, os.Mkdir(dir, 0o700))
	t.Cleanup(func() { dircopy.Remove(dir) })
	return dir
}

// contents describes each entry below a directory.
func contents(t *testing.T, dir string) map[string]string {
	all := map[string]string{}
	testkit.Check(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		info := testkit.Must(entry.Info())
		text := fmt.Sprint(info.Mode(), info.ModTime().UnixNano())
		switch {
		case info.Mode().IsRegular():
			text += fmt.Sprintf(" %x", sha256.Sum256(testkit.Must(os.ReadFile(path))))
		case !info.IsDir():
			text = "link to " + testkit.Must(os.Readlink(path))
		}
		all[path[len(dir):]] = text
		return nil
	}))
	return all
}

// mutate makes random changes to a few names, so that entries often change their kind. Most errors are expected.
func mutate(r *rand.Rand, dir string) {
	names := []string{"a", "b", "a/a", "a/b", "b/a", "a/a/a", "caf\xe9"}
	root := testkit.Must(os.OpenRoot(dir))
	defer root.Close()
	for range 12 {
		name, other := names[r.IntN(len(names))], names[r.IntN(len(names))]
		switch r.IntN(9) {
		case 0:
			_ = root.RemoveAll(name)
		case 1:
			_ = root.Mkdir(name, 0o750)
		case 2:
			_ = root.Symlink(other, name)
		case 3:
			_ = root.Rename(other, name)
		case 4:
			_ = root.Link(other, name)
		case 5:
			_ = root.Chmod(name, 0o500)
		default:
			f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o640)
			if err != nil {
				continue
			}
			_, _ = f.WriteAt(bytes.Repeat([]byte{byte(r.IntN(3))}, r.IntN(2*BlockSize)), r.Int64N(4*BlockSize))
			if r.IntN(3) == 0 {
				_ = f.Truncate(r.Int64N(5) * BlockSize / 2)
			}
			f.Close()
		}
	}
}

// TestReceiverEqualsSender begins with unrelated directories, and changes the source between and during the passes.
func TestReceiverEqualsSender(t *testing.T) {
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 0))
		from, to := newDir(t), newDir(t)
		mutate(r, from)
		mutate(r, to)

		p := connect(t, from, to)
		for range 2 {
			applyInUse := func(c *Change) error {
				err := p.apply(c)
				if r.IntN(8) == 0 {
					mutate(r, from)
				}
				return err
			}
			if err := p.sender.Send(t.Context(), applyInUse, nil); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			mutate(r, from)
		}
		p.finish()

		if got, want := contents(t, to), contents(t, from); !maps.Equal(got, want) {
			t.Fatalf("seed %d: receiver has %q, want %q", seed, got, want)
		}
	}
}

func TestOnlyChangedBlocksAreSent(t *testing.T) {
	from, to := newDir(t), newDir(t)
	content := make([]byte, 1000*BlockSize) // needs several parts of a description
	rand.NewChaCha8([32]byte{}).Read(content)
	path := testkit.WriteFile(t, filepath.Join(from, "db"), content, 0o600)
	sparse := testkit.WriteFile(t, filepath.Join(from, "sparse"), "", 0o600)
	testkit.Check(t, os.Truncate(sparse, 100*BlockSize))
	first := connect(t, from, to)
	first.finish()

	// A write through mmap may leave the time as it is.
	modified := testkit.Must(os.Stat(path)).ModTime()
	content[700*BlockSize+1]++
	testkit.WriteFile(t, path, content, 0o600)
	testkit.Check(t, os.Chtimes(path, modified, modified))
	second := connect(t, from, to)
	second.finish()

	if first.sent != len(content) || second.sent != BlockSize || !maps.Equal(contents(t, to), contents(t, from)) {
		t.Errorf("sent %d and then %d bytes, want %d and %d, and equal directories", first.sent, second.sent, len(content), BlockSize)
	}
}

func TestNothingOutsideIsTouched(t *testing.T) {
	from, to, outside := newDir(t), newDir(t), newDir(t)
	testkit.WriteFile(t, filepath.Join(outside, "key"), "secret", 0o600)
	before := contents(t, outside)
	testkit.Check(t, os.Symlink(outside, filepath.Join(from, "link")))
	kept := testkit.WriteFile(t, filepath.Join(to, "lost+found", "file"), "", 0o600)
	p := connect(t, from, to)
	p.finish()
	if _, err := os.Stat(kept); p.sent != 0 || err != nil {
		t.Errorf("sent %d bytes, and lost+found: %v; want nothing from behind a link, and that folder kept", p.sent, err)
	}

	for _, path := range []string{"link/key", "../key", filepath.Join(outside, "key"), ".", ""} {
		for _, op := range []Op{Remove, Write, SetFile} {
			if err := p.receiver.Apply(&Change{Op: op, Path: path, Data: []byte("x")}); err == nil {
				t.Errorf("change %d of %q has succeeded", op, path)
			}
		}
	}
	if after := contents(t, outside); !maps.Equal(after, before) {
		t.Errorf("directory outside = %q, want %q", after, before)
	}
}

func TestReplacedDirectoryFails(t *testing.T) {
	from, to := newDir(t), newDir(t)
	testkit.WriteFile(t, filepath.Join(from, "file"), "content", 0o600)
	p := connect(t, from, to)
	testkit.Check(t, p.sender.Send(t.Context(), p.apply, nil))
	testkit.Check(t, p.receiver.Sync())

	for _, dir := range []string{from, to} {
		testkit.Check(t, os.Rename(dir, dir+".unmounted"))
		testkit.Check(t, os.Mkdir(dir, 0o700))
	}
	if sendErr, syncErr := p.sender.Finish(t.Context(), p.apply, nil), p.receiver.Sync(); sendErr == nil || syncErr == nil {
		t.Errorf("errors of the sender and the receiver = %v and %v, want two", sendErr, syncErr)
	}
}

func FuzzLearn(f *testing.F) {
	f.Add(uint8(SetFile), "a", uint8(HasSums), "a", make([]byte, sha256.Size))
	f.Add(uint8(MakeDir), "a", uint8(Symlink), "a/b", []byte{})
	f.Add(uint8(HasOther), "a", uint8(HasSums), "a/b", []byte{1})
	f.Fuzz(func(t *testing.T, op1 uint8, path1 string, op2 uint8, path2 string, data []byte) {
		s := NewSender(t.TempDir())
		if s.Learn(&Change{Op: Op(op1), Path: path1}) != nil || s.Learn(&Change{Op: Op(op2), Path: path2, Data: data}) != nil {
			return
		}
		testkit.Check(t, s.Finish(t.Context(), func(c *Change) error {
			if c.Op != Remove {
				t.Errorf("change for an empty source = %+v, want only removals", c)
			}
			return nil
		}, nil))
	})
}
