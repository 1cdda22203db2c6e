package changes

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/treetest"
)

func randomText(size int) string {
	content := make([]byte, size)
	rand.Read(content)
	return string(content)
}

func TestReadersCauseNoCut(t *testing.T) {
	onEachPlace(t, func(t *testing.T, where place) {
		s := newSite(t, where)
		testkit.Check(t, os.Mkdir(s.path("d"), 0o700))
		s.write("d/f", "x")
		s.calm()
		if s.tracker.visibility == hidesWriters { // which needs cuts, but they stay empty
			return
		}

		for range 50 {
			testkit.Must(os.ReadFile(s.path("d/f")))
			testkit.Must(os.ReadDir(s.path("d")))
			if s.tracker.Changed() {
				t.Fatal("Changed after reads = true, want false")
			}
		}
		s.tracker.Sweep()
		if len(s.tracker.suspects) > 0 {
			t.Errorf("suspects after a sweep = %v, want none", s.tracker.suspects)
		}
	})
}

func TestIdleWriterSendsNothing(t *testing.T) {
	onEachPlace(t, func(t *testing.T, where place) {
		s := newSite(t, where)
		defer unix.Close(held(s.path("f"), 'a'))
		s.calm()

		if got, want := s.tracker.Changed(), s.tracker.ComparesContent(); got != want {
			t.Errorf("Changed = %t, want %t", got, want)
		}
		if result := s.pass(); result.Ops > 0 {
			t.Errorf("the cut has %d operations, want none", result.Ops)
		}
	})
}

func TestOnlyDifferencesAreSent(t *testing.T) {
	s := newSite(t, treetest.Dir)
	testkit.Check(t, os.Mkdir(s.path("a"), 0o700))
	s.write("a/f", randomText(1<<20))
	s.pass()

	s.sent = 0
	testkit.Check(t, os.Rename(s.path("a"), s.path("b")))
	testkit.Check(t, os.Link(s.path("b/f"), s.path("g")))
	f := testkit.Must(os.OpenFile(s.path("g"), os.O_WRONLY, 0))
	defer f.Close()
	testkit.Must(f.WriteAt([]byte("new"), 100_000))

	result := s.pass()
	if s.sent > cutfile.BlockSize+500 || result.BusiestBlocks != 1 {
		t.Errorf("sent %d bytes for %+v, want one block", s.sent, result)
	}
	s.wantStored()
}

func TestLargeChangeGetsANewID(t *testing.T) {
	const changed = (cutfile.MaxInPlace + 1) * cutfile.BlockSize
	s := newSite(t, treetest.Dir)
	s.write("f", randomText(2<<20))
	testkit.Check(t, os.Link(s.path("f"), s.path("g")))
	s.pass()

	f := testkit.Must(os.OpenFile(s.path("f"), os.O_WRONLY, 0))
	defer f.Close()
	testkit.Must(f.WriteAt([]byte("new"), 100_000))
	testkit.Must(f.WriteAt([]byte(randomText(changed)), 3<<20))
	s.failCut(10)
	s.sent = 0
	s.pass()

	testkit.Check(t, s.store.View(func(r *cutfile.Reader) error {
		n, _, err := r.Node("g")
		if n.File == 1 || s.sent > changed+100_000 {
			t.Errorf("the file has the ID %d after %d bytes, want a new one, and no unchanged block sent", n.File, s.sent)
		}
		return err
	}))
	s.wantStored()
}

func TestWriteDuringACutRepeatsIt(t *testing.T) {
	s := newSite(t, treetest.Dir)
	fd := held(s.path("f"), 'a')
	defer unix.Close(fd)
	m := mapFile(fd)
	defer unix.Munmap(m)

	writes := []func(){func() { s.write("g", "x") }}
	if !s.tracker.ComparesContent() {
		writes = append(writes, func() { m[0]++ })
	}
	for _, write := range writes {
		m[1]++
		_, err := s.tracker.Cut(func(cutfile.Op) error {
			write()
			return nil
		})
		if !errors.Is(err, ErrUnsettled) {
			t.Fatalf("error of the cut = %v, want ErrUnsettled", err)
		}
		s.pass()
		s.wantStored()
	}
}

func TestCutNeedsItsPredecessor(t *testing.T) {
	s := newSite(t, treetest.Dir)
	s.write("f", "x")
	testkit.Must(s.tracker.Cut(func(cutfile.Op) error { return nil }))
	if _, err := s.tryCut(); err == nil {
		t.Error("a cut after one that was not applied has succeeded, want an error")
	}
}

func TestVanishedDirectoryGetsNoCut(t *testing.T) {
	for name, vanish := range map[string]func(dir string) error{
		"removed":  os.RemoveAll,
		"moved":    func(dir string) error { return os.Rename(dir, dir+".old") },
		"replaced": func(dir string) error { return errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, treetest.Dir)
			s.write("f", "x")
			s.calm()

			testkit.Check(t, vanish(s.dir))
			if !s.tracker.Changed() {
				t.Error("Changed = false, want true")
			}
			if _, err := s.tryCut(); !errors.Is(err, ErrVanished) {
				t.Errorf("error of the cut = %v, want ErrVanished", err)
			}
		})
	}
}

func TestDepartedDirectoryIsNotWatched(t *testing.T) {
	s := newSite(t, treetest.Dir)
	testkit.Check(t, os.MkdirAll(s.path("a/b"), 0o700))
	s.pass()
	testkit.Check(t, os.Rename(s.path("a"), s.path("../a")))
	s.pass()

	s.write("../a/b/f", "x")
	if s.tracker.Changed() {
		t.Error("Changed after a write outside = true, want false")
	}
}

func TestWriteThroughAnOutsideName(t *testing.T) {
	s := newSite(t, treetest.Dir)
	s.write("../outside", "one")
	testkit.Check(t, os.Link(s.path("../outside"), s.path("f")))
	s.calm()

	testkit.Check(t, os.WriteFile(s.path("../outside"), []byte("two"), 0o600))
	s.pass()
	s.wantStored()
}

func TestAuditRepairsAndReports(t *testing.T) {
	s := newSite(t, treetest.Dir)
	s.write("missed", "one")
	s.write("reported", "one")
	s.write("unchanged", "one")
	s.calm()
	s.tracker.Close()
	s.tracker = testkit.Must(WatchCheckout(s.dir, s.store))

	testkit.Check(t, os.Link(s.path("missed"), s.path("../outside"))) // no watch sees this
	testkit.Check(t, os.WriteFile(s.path("../outside"), []byte("two"), 0o600))
	testkit.Check(t, os.WriteFile(s.path("reported"), []byte("two"), 0o600))
	for _, want := range [][]string{{"missed"}, nil} {
		s.tracker.Audit()
		if got := testkit.Must(s.tryCut()).Missed; !slices.Equal(got, want) {
			t.Errorf("missed names = %q, want %q", got, want)
		}
	}
	s.wantStored()
}

func TestOnlyDataIsCarried(t *testing.T) {
	s := newSite(t, func(t testing.TB) string { return testkit.SocketDir(t) })
	listener := testkit.Must(net.Listen("unix", s.path("socket")))
	defer listener.Close()
	s.write(dircopy.Reserved+"displaced-1", "x")

	s.pass()
	if names := s.store.Head().Names; names != 0 {
		t.Errorf("stored %d names, want none", names)
	}
}

func TestUnreadableFileFailsTheCut(t *testing.T) {
	s := newSite(t, treetest.Dir)
	testkit.WriteFile(t, s.path("f"), "x", 0o200)

	var err error
	treetest.Unprivileged(func() { _, err = s.tryCut() })
	if err == nil || !s.tracker.Changed() {
		t.Fatalf("error of the cut = %v, want one, and the change still pending", err)
	}

	testkit.Check(t, os.Chmod(s.path("f"), 0o600))
	s.pass()
	s.wantStored()
}

func TestRecentTimeProvesNothing(t *testing.T) {
	now := time.Now()
	for _, test := range []struct {
		ctime time.Time
		want  bool
	}{
		{now.Add(time.Minute / 2), true},
		{now.Add(time.Minute / 2).Truncate(time.Second), true},
		{now.Add(-time.Minute), false},
		{now.Add(time.Hour), false},
	} {
		if got := isRecent(test.ctime.UnixNano()); got != test.want {
			t.Errorf("isRecent(now + %v) = %t, want %t", test.ctime.Sub(now), got, test.want)
		}
	}
}

func (s *site) writeMany(count int) {
	for i := range count {
		path := s.path(fmt.Sprintf("%d/%d", i/100, i))
		testkit.Check(s, os.MkdirAll(filepath.Dir(path), 0o700))
		testkit.Check(s, os.WriteFile(path, []byte("x"), 0o600))
	}
}

// TestManyFiles has more files than the queue has events, so the cut's own opens would overflow it.
func TestManyFiles(t *testing.T) {
	switches.SkipUnlessSlow(t)
	s := newSite(t, inMemory)
	s.writeMany(17_000)
	s.pass()
	if s.tracker.Changed() {
		t.Error("Changed after the cut = true, want false")
	}
}

// BenchmarkChanged is the cost of a gate while nothing is written.
func BenchmarkChanged(b *testing.B) {
	for _, open := range []int{0, 3, 100} {
		b.Run(fmt.Sprint("open-files=", open), func(b *testing.B) {
			s := newSite(b, treetest.Dir)
			s.writeMany(1000)
			for i := range open {
				defer unix.Close(held(s.path(fmt.Sprint("open", i)), 'a'))
			}
			s.calm()

			for b.Loop() {
				s.tracker.Changed()
			}
		})
	}
}

// BenchmarkCut measures a cut and its application. The plugin is frozen only for the cut.
func BenchmarkCut(b *testing.B) {
	for _, mib := range []int{1, 100} {
		b.Run(fmt.Sprintf("one-block-of-%dMiB", mib), func(b *testing.B) {
			s := newSite(b, treetest.Dir)
			s.write("f", randomText(mib<<20))
			f := testkit.Must(os.OpenFile(s.path("f"), os.O_WRONLY, 0))
			defer f.Close()
			s.calm()

			for b.Loop() {
				testkit.Must(f.WriteAt([]byte(rand.Text()), 0))
				s.pass()
			}
		})
	}

	b.Run("new-name-beside-20000", func(b *testing.B) {
		s := newSite(b, treetest.Dir)
		s.writeMany(20_000)
		s.calm()

		for b.Loop() {
			testkit.Check(b, os.WriteFile(s.path(rand.Text()), []byte("x"), 0o600))
			s.pass()
		}
	})
}
