package addressbook

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

func findNothing(context.Context, string) (i2p.Destination, error) {
	return i2p.Destination{}, i2p.ErrNotFound
}

func indexLine(name, address string) string {
	return name + "," + strings.TrimSuffix(address, ".b32.i2p") + "\n"
}

// writeIndex writes an edge's index, with a modification time that lies age in the past.
func writeIndex(t *testing.T, dir, content string, age time.Duration) {
	path := filepath.Join(dir, edgeIndex)
	testkit.Check(t, os.MkdirAll(filepath.Dir(path), 0o750))
	testkit.Check(t, os.WriteFile(path, []byte(content), 0o640))
	testkit.Check(t, os.Chtimes(path, time.Time{}, time.Now().Add(-age)))
}

// storeDestination stores dest in an edge's directory, as the Destination of address.
func storeDestination(t *testing.T, dir, address string, dest i2p.Destination) {
	path := filepath.Join(dir, "addressbook", "b"+address[:1], strings.TrimSuffix(address, ".i2p"))
	testkit.Check(t, os.MkdirAll(filepath.Dir(path), 0o750))
	testkit.Check(t, os.WriteFile(path, dest.Bytes(), 0o640))
}

func openEdges(t *testing.T, c Names, dirs ...string) (*Book, *logtest.Buffer) {
	log := new(logtest.Buffer)
	book := testkit.Must(Open(c, func() []string { return dirs }, nil, slog.New(slog.NewTextHandler(log, nil))))
	t.Cleanup(book.Close)
	return book, log
}

func TestEdgeNames(t *testing.T) { synctest.Test(t, testEdgeNames) }

func testEdgeNames(t *testing.T) {
	a, b, unknown := testkit.Keys(t).Destination, testkit.Keys(t).Destination, i2p.Destination{}
	first, second := t.TempDir(), t.TempDir()
	book, log := openEdges(t, Names{Hosts: []string{testkit.TempFile(t, "hosts.txt", line("mine.i2p", b), 0o644)}}, first, second)
	checkLookup(t, book, "one.i2p", unknown) // neither i2pd has an address book yet

	storeDestination(t, first, a.Base32(), a)
	storeDestination(t, second, b.Base32(), b)
	writeIndex(t, first, indexLine("one.i2p", a.Base32())+"junk\nbad.i2p,../../x\n,\n"+indexLine("mine.i2p", a.Base32()), time.Hour)
	writeIndex(t, second, indexLine("one.i2p", b.Base32())+indexLine("two.i2p", b.Base32()), time.Hour)
	for name, want := range map[string]i2p.Destination{"ONE.i2p": a, "two.i2p": b, "mine.i2p": b, "bad.i2p": unknown} {
		checkLookup(t, book, name, want)
	}

	// i2pd truncates the index, and writes it line by line.
	writeIndex(t, first, "one.i2p,"+a.Base32()[:20], 0)
	checkLookup(t, book, "one.i2p", a)
	writeIndex(t, first, indexLine("three.i2p", a.Base32()), time.Minute)
	checkLookup(t, book, "one.i2p", b)
	checkLookup(t, book, "three.i2p", a)
	if log.String() != "" {
		t.Errorf("log = %q, want nothing", log)
	}
}

// TestEdgeHasOnlyTheAddress covers names that i2pd has learned from a b32 or b33 address, or that have moved.
func TestEdgeHasOnlyTheAddress(t *testing.T) {
	dest, other, dir := testkit.Keys(t).Destination, testkit.Keys(t).Destination, t.TempDir()
	b33 := testkit.Must(blind.AddressOf(dest, false)).String()
	writeIndex(t, dir, indexLine("public.i2p", dest.Base32())+indexLine("private.i2p", b33), time.Hour)
	storeDestination(t, dir, dest.Base32(), other)
	book, _ := openEdges(t, Names{}, dir)

	for name, address := range map[string]string{"public.i2p": dest.Base32(), "private.i2p": b33} {
		checkLookup(t, book, name, i2p.Destination{})
		for _, reply := range []i2p.Destination{dest, other} {
			got, ok := book.Lookup(t.Context(), name, func(_ context.Context, asked string) (i2p.Destination, error) {
				if asked != address {
					t.Errorf("%s was looked up as %s, want %s", name, asked, address)
				}
				return reply, nil
			})
			if want := reply == dest; ok != want || (got == dest) != want {
				t.Errorf("Lookup(%s) = %v, %v; want success = %v", name, got, ok, want)
			}
		}
	}
}

func TestEdgeIndexOutsideItsDirectory(t *testing.T) {
	dest, dir, elsewhere := testkit.Keys(t).Destination, t.TempDir(), t.TempDir()
	writeIndex(t, elsewhere, indexLine("one.i2p", dest.Base32()), time.Hour)
	storeDestination(t, dir, dest.Base32(), dest)
	testkit.Check(t, os.Symlink(filepath.Join(elsewhere, edgeIndex), filepath.Join(dir, edgeIndex)))
	book, log := openEdges(t, Names{}, dir)

	checkLookup(t, book, "one.i2p", i2p.Destination{})
	checkLookup(t, book, "one.i2p", i2p.Destination{})
	if n := strings.Count(log.String(), "cannot read the edge's address book"); n != 1 {
		t.Errorf("log has %d warnings, want 1:\n%s", n, log)
	}
}
