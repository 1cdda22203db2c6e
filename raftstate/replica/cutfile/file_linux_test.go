package cutfile

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/treetest"
)

type fixture struct {
	*testing.T
	file *File
}

func newFixture(t *testing.T) *fixture {
	path := filepath.Join(t.TempDir(), "files.db")
	testkit.Check(t, Create(path))
	f := &fixture{t, testkit.Must(Open(path))}
	t.Cleanup(func() { f.file.Close() })
	return f
}

func (f *fixture) apply(entry []byte) {
	f.Helper()
	testkit.Check(f, f.file.Apply([]Record{{Position: Position{f.file.Head().Index + 1, 1}, Entry: entry}}))
}

// add applies one entry of the current epoch.
func (f *fixture) add(ops ...Op) {
	f.Helper()
	head := f.file.Head()
	f.apply(entry{head.Epoch, head.Sequence + 1, ops}.encode())
}

func fileOps(name string, id uint64, content string) (ops []Op) {
	for offset := 0; offset < len(content); offset += BlockSize {
		ops = append(ops, PutBlock{id, uint64(len(ops)), []byte(content[offset:min(offset+BlockSize, len(content))])})
	}
	inode := Inode{Meta: Meta{Mode: 0o400}, Size: int64(len(content)), Blocks: uint64(len(ops))}
	return append(ops, PutInode{id, inode}, PutName{name, Node{File: id}})
}

func (f *fixture) commit(name string, id uint64, content string) {
	f.add(append(fileOps(name, id, content), Finish{})...)
}

func checkoutTo(file *File, t *testing.T, dir string) error {
	return file.View(func(r *Reader) error { return r.Checkout(t.Context(), dir) })
}

// want checks a file of the last cut. An empty content stands for a missing file.
func (f *fixture) want(name, want string) {
	f.Helper()
	dir := treetest.Dir(f)
	testkit.Check(f, checkoutTo(f.file, f.T, dir))
	if got, _ := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
		f.Fatalf("%s = %.20q, want %.20q", name, got, want)
	}
	testkit.Check(f, f.file.Verify())
}

func (f *fixture) wantBlocks(want int) {
	f.Helper()
	testkit.Check(f, f.file.View(func(r *Reader) error {
		if got := r.blocks.Stats().KeyN; got != want {
			f.Errorf("the file has %d blocks, want %d", got, want)
		}
		return nil
	}))
}

func TestCutIsInvisibleUntilItsEnd(t *testing.T) {
	f := newFixture(t)
	f.commit("a", 1, "old")
	f.add(fileOps("a", 1, "new")...)
	f.add(fileOps("b", 2, "new")...)
	f.want("a", "old")
	f.want("b", "")
	f.wantBlocks(2) // that of b needs no staging

	f.file.Close()
	f.file = testkit.Must(Open(f.file.path))
	f.add(Finish{})
	f.want("a", "new")
	f.want("b", "new")
}

func TestEpochDiscardsAnUnfinishedCut(t *testing.T) {
	f := newFixture(t)
	f.commit("a", 1, "old")
	f.add(fileOps("a", 1, "new")...)
	f.add(fileOps("b", 2, "new")...)

	f.apply(BeginEpoch(9))
	f.apply(entry{0, 1, append(fileOps("a", 1, "deposed"), Finish{})}.encode())
	f.add(Finish{})
	f.want("a", "old")
	f.want("b", "")
	f.wantBlocks(1)
}

func TestCutWithAMissingEntryNeverEnds(t *testing.T) {
	f := newFixture(t)
	f.add(fileOps("a", 1, "x")...)
	f.apply(entry{0, 3, []Op{Finish{}}}.encode())
	f.want("a", "")
}

func TestReplayChangesNothing(t *testing.T) {
	f := newFixture(t)
	f.apply(BeginEpoch(9))
	f.add(fileOps("a", 1, "x")...)
	testkit.Check(t, f.file.Apply([]Record{{Position: Position{1, 1}, Entry: BeginEpoch(9)}}))
	f.add(Finish{})
	f.want("a", "x")
}

func TestTransactionsStaySmall(t *testing.T) {
	const blocks = 2*MaxInPlace + 1
	f := newFixture(t)
	transactions := func() (id int) {
		testkit.Check(t, f.file.View(func(r *Reader) error {
			id = r.tx.ID()
			return nil
		}))
		return id
	}

	var records []Record
	for i := range uint64(blocks) {
		records = append(records, Record{Position: Position{i + 1, 1}, Entry: entry{0, i + 1, []Op{PutBlock{1, i, []byte{1}}}}.encode()})
	}
	for _, step := range []func(){
		func() { testkit.Check(t, f.file.Apply(records)) },
		func() {
			f.add(DropFile{1}, Finish{})
			for f.file.HasGarbage() {
				testkit.Check(t, f.file.CollectGarbage())
			}
		},
	} {
		before := transactions()
		step()
		if got := transactions() - before; got < 3 {
			t.Errorf("%d blocks took %d transactions, want at least 3", blocks, got)
		}
	}
	f.wantBlocks(0)
}

func TestCopyHasNoDeletedData(t *testing.T) {
	f := newFixture(t)
	f.commit("a", 1, "deleted secret")
	older := filepath.Join(t.TempDir(), "older")
	testkit.Check(t, f.file.CopyTo(older))
	f.commit("a", 1, "public")
	path := filepath.Join(t.TempDir(), "copy")
	testkit.Check(t, f.file.CopyTo(path))
	if bytes.Contains(testkit.Must(os.ReadFile(path)), []byte("deleted secret")) {
		t.Error("the copy has deleted data")
	}

	garbage := testkit.TempFile(t, "garbage", "no database", 0o600)
	for _, bad := range []string{older, garbage} {
		if err := f.file.Replace(bad); !errors.Is(err, ErrBadCopy) || errors.Is(err, ErrDamaged) {
			t.Errorf("error for %s = %v, want only ErrBadCopy", bad, err)
		}
	}

	other := newFixture(t)
	testkit.Check(t, other.file.Replace(path))
	other.want("a", "public")
}

func TestCheckoutStaysInside(t *testing.T) {
	f := newFixture(t)
	f.add(PutName{"d", Node{Meta: Meta{Mode: fs.ModeDir | 0o500}}})
	f.commit("d/f", 1, "new")
	f.commit("soft", 2, "new")
	f.commit("hard", 3, "new")

	outside, dir := treetest.Dir(t), treetest.Dir(t)
	victim := testkit.WriteFile(t, filepath.Join(outside, "f"), "old", 0o600)
	testkit.Check(t, os.Symlink(outside, filepath.Join(dir, "d")))
	testkit.Check(t, os.Symlink(victim, filepath.Join(dir, "soft")))
	testkit.Check(t, os.Link(victim, filepath.Join(dir, "hard")))
	foreign := testkit.WriteFile(t, filepath.Join(dir, dircopy.Reserved+"displaced-1"), "kept", 0o600)

	for range 2 { // the second meets read-only entries
		var err error
		treetest.Unprivileged(func() { err = checkoutTo(f.file, t, dir) })
		testkit.Check(t, err)
	}
	for path, want := range map[string]string{victim: "old", foreign: "kept", dir + "/d/f": "new", dir + "/hard": "new"} {
		if got := string(testkit.Must(os.ReadFile(path))); got != want {
			t.Errorf("%s = %q, want %q", path, got, want)
		}
	}
}

func TestLostRecordsAreNoticed(t *testing.T) {
	for name, lose := range map[string]func(*writer) error{
		"block": func(w *writer) error { return w.blocks.Delete(blockKey(1, 0)) },
		"file":  func(w *writer) error { return w.files.Delete(numberKey(1)) },
		"name":  func(w *writer) error { return w.names.Delete(nameKey("a")) },
	} {
		f := newFixture(t)
		f.commit("a", 1, "x")
		testkit.Check(t, f.file.update(lose))
		for _, err := range []error{f.file.Verify(), checkoutTo(f.file, t, treetest.Dir(t))} {
			if !errors.Is(err, ErrDamaged) {
				t.Errorf("error after the loss of a %s = %v, want ErrDamaged", name, err)
			}
		}
	}
}

// TestRandomDamage changes bytes near the beginnings of pages, where bbolt keeps its own structure.
func TestRandomDamage(t *testing.T) {
	switches.SkipUnlessSlow(t)
	f := newFixture(t)
	f.commit("a", 1, string(bytes.Repeat([]byte("0123456789"), 20_000)))
	f.commit("b", 2, "x")
	original := treetest.Dir(t)
	testkit.Check(t, checkoutTo(f.file, t, original))
	used, free, err := f.file.Size()
	testkit.Check(t, err)
	content := testkit.Must(os.ReadFile(f.file.path))[:used+free]

	const metaPages = 2 // bbolt takes their damage for a torn write, and shows the previous transaction
	r := rand.New(rand.NewPCG(1, 0))
	path := filepath.Join(t.TempDir(), "damaged")
	refused := 0
	for range 150 {
		damaged := bytes.Clone(content)
		page := metaPages + r.IntN(len(content)/pageSize-metaPages)
		damaged[page*pageSize+r.IntN(200)] ^= 1 << r.IntN(8)
		testkit.Check(t, os.RemoveAll(path)) // a panic in bbolt's Open leaves the file locked
		testkit.Check(t, os.WriteFile(path, damaged, 0o600))

		file, err := Open(path)
		if errors.Is(err, ErrDamaged) {
			refused++
			continue
		}
		testkit.Check(t, err)
		dir := treetest.Dir(t)
		testkit.Check(t, checkoutTo(file, t, dir))
		treetest.WantEqual(t, dir, original, time.Nanosecond)
		file.Close()
	}
	if refused == 0 {
		t.Error("no damage was noticed, want some")
	}
}

// TestDamagedStructure has the damages that would make bbolt overflow the stack, exhaust the memory, or overwrite a page.
func TestDamagedStructure(t *testing.T) {
	f := newFixture(t)
	f.commit("a", 1, string(bytes.Repeat([]byte("0123456789"), 20_000)))
	f.commit("b", 2, "x")
	var root uint64
	testkit.Check(t, f.file.View(func(r *Reader) error {
		root = uint64(r.blocks.Root())
		return nil
	}))
	content := testkit.Must(os.ReadFile(f.file.path))
	freelist := testkit.Must(newestMeta(bytes.NewReader(content))).Freelist

	for name, damage := range map[string]func(branch, free []byte){
		"a branch that is its own child": func(branch, _ []byte) { native.PutUint64(branch[headerSize+8:], root) },
		"a used page that is also free":  func(_, free []byte) { native.PutUint64(free[headerSize:], root) },
		"an endless overflow":            func(branch, _ []byte) { native.PutUint32(branch[12:], 1<<32-1) },
		"a huge freelist": func(_, free []byte) {
			native.PutUint16(free[10:], longFreelist)
			native.PutUint64(free[headerSize:], 1<<40)
		},
	} {
		damaged := bytes.Clone(content)
		damage(damaged[root*pageSize:], damaged[freelist*pageSize:])
		if _, err := Open(testkit.TempFile(t, "damaged", string(damaged), 0o600)); !errors.Is(err, ErrDamaged) {
			t.Errorf("error of Open with %s = %v, want ErrDamaged", name, err)
		}
	}

	for page := range 2 { // as after a torn write
		damaged := bytes.Clone(content)
		damaged[page*pageSize+headerSize] ^= 1
		if err := checkPages(testkit.TempFile(t, "torn", string(damaged), 0o600)); err != nil {
			t.Errorf("error without meta page %d = %v, want the other one to serve", page, err)
		}
	}
}

func FuzzPages(f *testing.F) {
	path := filepath.Join(f.TempDir(), "small")
	db := testkit.Must(bolt.Open(path, 0o600, &bolt.Options{PageSize: 1 << 10, NoSync: true}))
	db.AllocSize = 1 << 10
	testkit.Check(f, db.Update(func(tx *bolt.Tx) error {
		b := testkit.Must(tx.CreateBucket(blocksBucket))
		for i := range uint64(4) {
			testkit.Must(b.CreateBucket(numberKey(i))).Put(headKey, make([]byte, 200*i+1))
		}
		return nil
	}))
	testkit.Check(f, errors.Join(db.Close(), checkPages(path)))
	f.Add(testkit.Must(os.ReadFile(path)))

	f.Fuzz(func(t *testing.T, content []byte) {
		if err := checkPages(testkit.TempFile(t, "file", string(content), 0o600)); err != nil && !errors.Is(err, ErrDamaged) {
			t.Errorf("error = %v, want none or ErrDamaged", err)
		}
	})
}
