package plugindata

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// newElsewhere returns a directory for named paths. It is a Store only for the sake of the helpers.
func newElsewhere(t *testing.T) *Store { return Open(testkit.Must(filepath.EvalSymlinks(t.TempDir()))) }

func TestRestoreOfNamedPaths(t *testing.T) {
	d, elsewhere := Open(t.TempDir()), newElsewhere(t)
	restored := []string{"db", "db-wal", "db.format", "uploads/a", "unwritten.version"}
	foreign := []string{"db2", "other", "db-archive/a", "db.key", "uploads.tar"}
	created := []string{"db-journal", "uploads/b", "unwritten"}
	for _, name := range slices.Concat(restored, foreign) {
		elsewhere.write(t, name, "old")
	}

	p := testkit.Must(d.Plan(scopeOf([]string{elsewhere.path("db.key")}, elsewhere.path("db"), elsewhere.path("unwritten"), elsewhere.path("uploads"))))
	testkit.Check(t, p.Begin(t.Context(), nil))
	for _, name := range slices.Concat(restored, foreign, created) {
		elsewhere.write(t, name, "new")
	}
	testkit.Check(t, os.Remove(elsewhere.path("db-wal")))
	testkit.Check(t, os.Remove(d.Data()))

	displaced := d.restore(t) // it needs nothing from the Plan, as after a crash
	for want, names := range map[string][]string{"old": restored, "new": foreign, "": created} {
		for _, name := range names {
			elsewhere.want(t, name, want)
		}
	}
	displaced.want(t, ".onelease-named-0/db", "new")
	if d.hasEntries() {
		t.Errorf("files in the state directory = %q, want none", testkit.Files(d.Data()))
	}
}

func TestReturnToACopyOfNamedFiles(t *testing.T) {
	d, elsewhere := Open(t.TempDir()), newElsewhere(t)
	release := func(names ...string) {
		for i, name := range names {
			names[i] = elsewhere.path(name)
		}
		testkit.Check(t, testkit.Must(d.Plan(scopeOf(nil, names...))).Begin(t.Context(), nil))
		testkit.Check(t, d.Commit("sum"))
		testkit.Must(d.Keep())
	}
	elsewhere.write(t, "db", "old")
	elsewhere.write(t, "abandoned", "old")
	release("db", "abandoned")
	elsewhere.write(t, "db", "new")
	elsewhere.write(t, "abandoned", "new")
	d.restore(t)
	elsewhere.want(t, "db", "new")

	defer testkit.Must(d.ReturnToCopy(d.Kept()[0])).Close()
	release("db")
	elsewhere.want(t, "db", "old")
	elsewhere.want(t, "abandoned", "new")
}

func TestRestoreFollowsNoNewLinkToANamedFile(t *testing.T) {
	d, elsewhere := Open(t.TempDir()), newElsewhere(t)
	elsewhere.write(t, "own/key", "old")
	elsewhere.write(t, "secrets/key", "secret")
	testkit.Check(t, testkit.Must(d.Plan(scopeOf(nil, elsewhere.path("own/key")))).Begin(t.Context(), nil))

	testkit.Check(t, os.RemoveAll(elsewhere.path("own")))
	testkit.Check(t, os.Symlink("secrets", elsewhere.path("own")))
	if _, err := d.Restore(); err == nil {
		t.Error("Restore through a new link = nil, want a refusal")
	}
	elsewhere.want(t, "secrets/key", "secret")
}

func TestWhichNamedPathsAreCopied(t *testing.T) {
	site := newElsewhere(t)
	d := Of(site.dir, "a")
	d.write(t, "data/db", "")
	testkit.Check(t, os.MkdirAll(Of(site.dir, "b").Versions(), 0o700))

	p := testkit.Must(d.Plan(scopeOf(nil, d.path("data/db"), site.path("services/b/data/db"), site.path("files/db"), site.path("files"))))
	if want := []string{site.path("files")}; !slices.Equal(p.Named, want) {
		t.Errorf("copied paths = %q, want %q", p.Named, want)
	}
}

func TestNamedFileNeedsRoom(t *testing.T) {
	d, elsewhere := Open(t.TempDir()), newElsewhere(t)
	mount(t, d.dir, 65)
	elsewhere.write(t, "db-wal", strings.Repeat("x", 2<<20))
	if _, err := d.Plan(scopeOf(nil, elsewhere.path("db"))); err == nil || !strings.Contains(err.Error(), elsewhere.path("db")) {
		t.Errorf("Plan without room = %v, want a refusal that names the file", err)
	}
}
