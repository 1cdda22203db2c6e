package replica

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
	"github.com/onelease/onelease/test/testkit"
)

func (m *machine) wantFailure(want error) {
	m.Helper()
	m.until("the member fails", func() bool { return m.member.Err() != nil })
	if err := m.member.Err(); !errors.Is(err, want) {
		m.Fatalf("the member has ended with %v, want %v", err, want)
	}
}

func TestFullFollowers(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		c.isFull.Store(true)
		a.confirm("f", "one")

		b.isFull.Store(true)
		a.write("f", "two")
		done := make(chan error, 1)
		go func() { done <- a.sync() }()
		time.Sleep(time.Minute)
		if len(done) > 0 {
			t.Fatalf("Sync without room on any follower has returned %v, want it to wait", <-done)
		}

		c.isFull.Store(false)
		testkit.Check(t, <-done)
		c.wantCopyOf(a)
	})
}

func TestFullHolder(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		a.isFull.Store(true)
		a.write("f", "x")
		if err := a.sync(); !errors.Is(err, ErrNoSpace) {
			t.Fatalf("error of Sync = %v, want ErrNoSpace", err)
		}
		a.isFull.Store(false)
		testkit.Check(t, a.sync())
		a.awaitCopies(b, c)

		b.isFull.Store(true)
		c.isFull.Store(true)
		a.kill()
		g.wantNoLeader(b, c)
	})
}

func TestWriteErrorEndsOnlyTheMember(t *testing.T) {
	failWrites := func(m *machine) func() { return disk.Inject(m.dir, func() error { return syscall.EIO }) }

	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		repair := failWrites(c)
		a.confirm("f", "one")
		c.wantFailure(syscall.EIO)
		c.kill()
		if err := c.open(); !errors.Is(err, syscall.EIO) { // Raft panics if it cannot save its term
			t.Fatalf("error of Open = %v, want EIO", err)
		}
		repair()
		c.start()
		c.wantCopyOf(a)

		defer failWrites(a)()
		a.write("f", "two")
		if err := a.sync(); !errors.Is(err, syscall.EIO) {
			t.Fatalf("error of Sync = %v, want EIO", err)
		}
		g.takeOver(b, c).want("f", "one")
	})
}

func TestUnreadableEntryStopsTheMember(t *testing.T) {
	inGroup(t, 1, func(t *testing.T, g *group, a, _, _ *machine) {
		a.member.raft.Apply([]byte{cutfile.Version + 1}, 0)
		a.wantFailure(cutfile.ErrVersion)
		if a.sync() == nil {
			t.Error("Sync has succeeded, want an error")
		}
		a.kill()
		a.start() // the files are not damaged
	})
}

// flip changes each occurrence of a text in a file, in place.
func flip(path, text string) error {
	content, err := os.ReadFile(path)
	if err != nil || !bytes.Contains(content, []byte(text)) {
		return errors.Join(err, errors.New("the text is missing"))
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(bytes.ReplaceAll(content, []byte(text), bytes.ToUpper([]byte(text))))
	return errors.Join(err, f.Close())
}

const marker = "some content to damage"

func TestDamagedMemberIsReplaced(t *testing.T) {
	damages := append([]testkit.Damage{
		{Name: "flipped", Apply: func(path string) error { return flip(path, marker) }},
		{Name: "cut short", Apply: func(path string) error { return os.Truncate(path, 4*int64(os.Getpagesize())) }},
	}, testkit.Damages...)

	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		for _, file := range []string{treeName, logName} {
			for _, damage := range damages {
				a.confirm("f", marker+randomText(20_000))
				a.awaitCopies(c)
				c.kill()
				testkit.Check(t, damage.Apply(filepath.Join(c.dir, file)))
				for range 2 {
					if err := c.open(); !errors.Is(err, ErrDamaged) {
						t.Fatalf("error of Open with %s %s = %v, want ErrDamaged", file, damage.Name, err)
					}
				}

				c.join()
				time.Sleep(contactTimeout)
				a.settle(a, b, c)
			}
		}
		c.wantCopyOf(a)
	})
}

func TestDamageIsNotServed(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		a.confirm("f", marker)
		testkit.Check(t, flip(filepath.Join(a.dir, treeName), marker))
		if err := a.tryHold(); !errors.Is(err, ErrDamaged) {
			t.Fatalf("error of the checkout = %v, want ErrDamaged", err)
		}
		a.wantFailure(ErrDamaged)
		g.takeOver(b, c).want("f", marker)
	})
}

func TestDamageIsNotPassedOn(t *testing.T) {
	for _, file := range []string{treeName, logName} {
		inGroup(t, 2, func(t *testing.T, g *group, a, b, c *machine) {
			b.kill()
			a.confirm("f", marker)
			testkit.Check(t, flip(filepath.Join(a.dir, file), marker))

			if file == logName {
				b.start()
			} else {
				c.join()
				testkit.Must(a.member.SetMembers(t.Context(), []string{"a", "c"}))
			}
			a.wantFailure(ErrDamaged)
		})
	}
}

func TestStartCompacts(t *testing.T) {
	inGroup(t, 1, func(t *testing.T, g *group, a, _, _ *machine) {
		path := filepath.Join(a.dir, treeName)
		a.confirm("f", randomText(2*minCompaction))
		a.kill()
		before := testkit.Must(os.Stat(path))
		a.start()
		if !os.SameFile(before, testkit.Must(os.Stat(path))) {
			t.Error("a full file has been compacted")
		}

		g.takeOver(a)
		testkit.Check(t, os.Remove(filepath.Join(a.data, "f")))
		testkit.Check(t, a.sync())
		g.until("the old blocks are deleted", func() bool { return !a.member.files.tree.HasGarbage() })
		a.confirm("f", "small")
		a.kill()
		a.start()
		if size := testkit.Must(os.Stat(path)).Size(); size > before.Size()/2 {
			t.Errorf("the file has %d bytes, want under half of %d", size, before.Size())
		}
		g.takeOver(a).want("f", "small")
	})
}

func TestLogIsAlignedWithTheTree(t *testing.T) {
	for _, test := range []struct {
		name        string
		tree        cutfile.Position
		first, last uint64
		err         error
	}{
		{"it leads to the tree", cutfile.Position{Index: 6, Term: 2}, 5, 7, nil},
		{"it follows the tree", cutfile.Position{Index: 4, Term: 2}, 5, 7, nil},
		{"it has another term", cutfile.Position{Index: 6, Term: 3}, 6, 6, nil},
		{"it is older", cutfile.Position{Index: 9, Term: 2}, 9, 9, nil},
		{"entries are missing between them", cutfile.Position{Index: 3, Term: 2}, 5, 7, ErrDamaged},
	} {
		path := filepath.Join(t.TempDir(), logName)
		testkit.Check(t, createLog(path, nil))
		log := testkit.Must(openLog(path))
		testkit.Check(t, log.append(&raft.Log{Index: 5, Term: 2}, &raft.Log{Index: 6, Term: 2}, &raft.Log{Index: 7, Term: 2}))

		_, err := log.align(test.tree)
		if first, last := log.bounds(); first != test.first || last != test.last || !errors.Is(err, test.err) {
			t.Errorf("%s: log = %d to %d, %v, want %d to %d, %v", test.name, first, last, err, test.first, test.last, test.err)
		}
		log.db.Close()
	}
}
