package changes

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/treetest"
)

// A site is a directory whose cuts go directly into a store.
type site struct {
	testing.TB
	dir     string
	store   *cutfile.File
	tracker *Tracker
	copy    string // the directory of earlier checkouts
	sent    int    // the bytes of all entries
}

// A place makes an empty directory on some file system.
type place func(testing.TB) string

func inDir(parent string) place {
	return func(t testing.TB) string {
		dir := testkit.Must(os.MkdirTemp(parent, "onelease-test-"))
		t.Cleanup(func() { testkit.Check(t, os.RemoveAll(dir)) })
		return dir
	}
}

// inMemory is on a tmpfs.
var inMemory = inDir("/dev/shm")

// onEachPlace runs a test on the file systems that need no root.
func onEachPlace(t *testing.T, test func(*testing.T, place)) {
	t.Run("temporary", func(t *testing.T) { test(t, treetest.Dir) })
	t.Run("tmpfs", func(t *testing.T) { test(t, inMemory) })
}

func newSite(t testing.TB, where place) *site {
	path := filepath.Join(t.TempDir(), "files.db")
	testkit.Check(t, cutfile.Create(path))
	s := &site{TB: t, dir: where(t), store: testkit.Must(cutfile.Open(path)), copy: treetest.Dir(t)}
	s.tracker = testkit.Must(WatchCheckout(s.dir, s.store))
	t.Cleanup(func() {
		s.tracker.Close()
		s.store.Close()
		makeWritable(s.dir)
	})
	return s
}

func makeWritable(dir string) {
	_ = filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			_ = os.Chmod(path, 0o700) // the removal reports a failure
		}
		return nil
	})
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) write(name, content string) { testkit.WriteFile(s, s.path(name), content, 0o600) }

// tryCut makes a cut, and applies it.
func (s *site) tryCut() (Result, error) {
	head := s.store.Head()
	var records []cutfile.Record
	encoder := cutfile.Encoder{Epoch: head.Epoch, Sequence: head.Sequence, Emit: func(entry []byte) error {
		s.sent += len(entry)
		head.Index++
		records = append(records, cutfile.Record{Position: head.Position, Entry: entry})
		return nil
	}}

	result, err := s.tracker.Cut(encoder.Add)
	if err != nil || result.Ops == 0 {
		return result, err
	}
	testkit.Check(s, encoder.Add(cutfile.Finish{}))
	return result, s.store.Apply(records)
}

// pass is what a gate does: it cuts only if the tracker reports a change.
func (s *site) pass() Result {
	s.Helper()
	if !s.tracker.Changed() {
		return Result{}
	}
	result, err := s.tryCut()
	testkit.Check(s, err)
	return result
}

// calm lets the tracker forget all that it may.
func (s *site) calm() {
	s.Helper()
	for range 2 {
		s.pass()
		s.tracker.Sweep()
	}
}

func (s *site) checkout(dir string) {
	s.Helper()
	testkit.Check(s, s.store.View(func(r *cutfile.Reader) error { return r.Checkout(s.Context(), dir) }))
}

// wantStored checks that both a corrected and a new checkout equal the directory.
func (s *site) wantStored() {
	s.Helper()
	for _, dir := range []string{s.copy, treetest.Dir(s)} {
		s.checkout(dir)
		treetest.WantEqual(s, dir, s.dir, time.Nanosecond)
	}
	testkit.Check(s, s.store.Verify())
}

var errInjected = errors.New("injected failure")

// failCut makes a cut that fails after some operations, or is empty.
func (s *site) failCut(after int) {
	s.Helper()
	var emitted []cutfile.Op
	_, err := s.tracker.Cut(func(op cutfile.Op) error {
		emitted = append(emitted, op)
		if len(emitted) == after+1 {
			return errInjected
		}
		if len(emitted) == 1 { // if it is too short to fail, it is unsettled instead
			s.write("disturbance", time.Now().String())
		}
		return nil
	})
	if len(emitted) > 0 && !errors.Is(err, errInjected) && !errors.Is(err, ErrUnsettled) {
		s.Fatalf("error of a disturbed cut = %v, want the injected one or ErrUnsettled", err)
	}
}
