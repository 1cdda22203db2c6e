package dirsync

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/treetest"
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

// TestReceiverEqualsSender begins with unrelated directories, and changes the source between and during the passes.
func TestReceiverEqualsSender(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 0))
		from, to := treetest.Dir(t), treetest.Dir(t)
		treetest.Mutate(r, from)
		treetest.Mutate(r, to)

		p := connect(t, from, to)
		for range 2 {
			applyInUse := func(c *Change) error {
				err := p.apply(c)
				if r.IntN(8) == 0 {
					treetest.Mutate(r, from)
				}
				return err
			}
			if err := p.sender.Send(t.Context(), applyInUse, nil); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			treetest.Mutate(r, from)
		}
		p.finish()

		t.Run(fmt.Sprint(seed), func(t *testing.T) { treetest.WantEqual(t, to, from, 0) })
	}
}

func TestOnlyChangedBlocksAreSent(t *testing.T) {
	from, to := treetest.Dir(t), treetest.Dir(t)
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

	if first.sent != len(content) || second.sent != BlockSize || !maps.Equal(treetest.Contents(t, to, 0), treetest.Contents(t, from, 0)) {
		t.Errorf("sent %d and then %d bytes, want %d and %d, and equal directories", first.sent, second.sent, len(content), BlockSize)
	}
}

func TestHolesAreNeitherReadNorFilled(t *testing.T) {
	const size, page = 1 << 36, 4096
	from, to := treetest.Dir(t), treetest.Dir(t)
	f := testkit.Must(os.Create(from + "/map"))
	defer f.Close()
	testkit.Check(t, f.Truncate(size))
	offsets := []int64{0, size / 4, size/2 + page}
	for _, offset := range offsets {
		testkit.Must(f.WriteAt([]byte("data"), offset))
	}

	// The later moves find an older copy, which differs by a new hole and then not at all.
	for i, wantSent := range []int{3 * BlockSize, BlockSize, 0} {
		var p *pair
		read := treetest.BytesRead(func() {
			p = connect(t, from, to)
			p.finish()
		})

		got, want := dircopy.Scan(to+"/map"), dircopy.Scan(from+"/map")
		if read > 1<<20 || p.sent != wantSent || got.Bytes > want.Bytes {
			t.Errorf("move %d has read %d bytes, sent %d and stored %d; want no hole read, %d and %d", i, read, p.sent, got.Bytes, wantSent, want.Bytes)
		}
		dircopy.PunchHole(f, offsets[1], BlockSize)
	}

	arrived := testkit.Must(os.Open(to + "/map"))
	defer arrived.Close()
	for i, want := range []string{"data", "\x00\x00\x00\x00", "data"} {
		got := make([]byte, len(want))
		if _, err := arrived.ReadAt(got, offsets[i]); string(got) != want {
			t.Errorf("content at %d = %q, %v; want %q", offsets[i], got, err, want)
		}
	}
}

func TestHardLinksAreSentOnce(t *testing.T) {
	from, to := treetest.Dir(t), treetest.Dir(t)
	content := bytes.Repeat([]byte{1}, 10*BlockSize)
	testkit.WriteFile(t, from+"/first", content, 0o400)
	p := connect(t, from, to)
	pass := func(event string, wantSent int) {
		p.sent = 0
		testkit.Check(t, p.sender.Send(t.Context(), p.apply, nil))
		if p.sent != wantSent {
			t.Errorf("sent %d bytes after %s, want %d", p.sent, event, wantSent)
		}
	}
	pass("the start", len(content))

	for i := range 20 {
		testkit.Check(t, os.Link(from+"/first", fmt.Sprint(from, "/", i)))
	}
	pass("new links", 0)

	testkit.Check(t, os.Remove(from+"/first"))
	testkit.Check(t, os.Link(from+"/0", from+"/last"))
	pass("the removal of the first name", 0)

	for i := range 10 {
		testkit.Check(t, os.Rename(testkit.WriteFile(t, from+"/new", "x", 0o600), fmt.Sprint(from, "/", i)))
	}
	pass("the replacement of ten names", 10)

	p.finish()
	treetest.WantEqual(t, to, from, 0)
}

func TestNothingOutsideIsTouched(t *testing.T) {
	from, to, outside := treetest.Dir(t), treetest.Dir(t), treetest.Dir(t)
	testkit.WriteFile(t, filepath.Join(outside, "key"), "secret", 0o600)
	before := treetest.Contents(t, outside, 0)
	testkit.Check(t, os.Symlink(outside, filepath.Join(from, "link")))
	kept := testkit.WriteFile(t, filepath.Join(to, dircopy.Reserved+"displaced-1", "file"), "", 0o600)
	p := connect(t, from, to)
	p.finish()
	if _, err := os.Stat(kept); p.sent != 0 || err != nil {
		t.Errorf("sent %d bytes, and displaced files: %v; want nothing from behind a link, and that folder kept", p.sent, err)
	}

	for _, path := range []string{"link/key", "../key", filepath.Join(outside, "key"), ".", ""} {
		for _, op := range []Op{Remove, Write, SetFile, Link, MakePipe} {
			if err := p.receiver.Apply(&Change{Op: op, Path: path, Data: []byte("x")}); err == nil {
				t.Errorf("change %d of %q has succeeded", op, path)
			}
		}
	}
	for _, c := range []*Change{
		{Op: Link, Path: "name", Target: "link/key"},
		{Op: MakePipe, Path: "link/pipe"},
		{Op: SetAttributes, Path: "link/key", Attributes: dircopy.Attributes{"user.a": "b"}},
	} {
		if err := p.receiver.Apply(c); err == nil {
			t.Errorf("change %+v has succeeded", c)
		}
	}
	if after := treetest.Contents(t, outside, 0); !maps.Equal(after, before) {
		t.Errorf("directory outside = %q, want %q", after, before)
	}
}

func TestReplacedDirectoryFails(t *testing.T) {
	from, to := treetest.Dir(t), treetest.Dir(t)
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
