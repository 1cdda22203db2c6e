package serviceset

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/test/testkit"
)

// namingSet returns a Set whose plugin names a database and a template. Its machine has the given files.
func namingSet(t *testing.T, files string, unmanaged bool) *Set {
	host := t.TempDir()
	paths := map[string]string{
		"db":       filepath.Join(host, "blog-db/posts.db"),
		"template": filepath.Join(host, "theme/page.html"),
		"state":    filepath.Join(host, "site/services/a/data/file"),
	}
	for name := range strings.FieldsSeq(files) {
		if name == "empty-db" {
			testkit.WriteFile(t, paths["db"], "", 0o600)
		} else {
			testkit.WriteFile(t, paths[name], "content", 0o600)
		}
	}

	service := Service{
		Name:          "a",
		Env:           tomlconf.Table{"DATABASE": "file:" + paths["db"]},
		Settings:      tomlconf.Table{"template": paths["template"]},
		UnmanagedData: unmanaged,
	}
	set := &Set{config: Config{Dir: filepath.Join(host, "site")}, log: slog.New(slog.DiscardHandler)}
	set.units = []*unit{{set: set, Service: service}}
	testkit.Check(t, os.MkdirAll(set.storeOf("a").Versions(), 0o700))
	return set
}

func TestNamedFilesAreData(t *testing.T) {
	for name, c := range map[string]struct {
		files              string
		unmanaged, hasData bool
	}{
		"never written": {},
		"empty file":    {files: "empty-db"},
		"database":      {files: "db", hasData: true},
		"unmanaged":     {files: "db", unmanaged: true},
	} {
		set := namingSet(t, c.files, c.unmanaged)
		if report := set.GuardData(nil).Follow(fence.LiveCopy{Place: fence.Shared}); report.HasData != c.hasData {
			t.Errorf("%s: has data = %v, want %v", name, report.HasData, c.hasData)
		}
		if err := set.units[0].checkPortable(); !c.unmanaged && strings.Contains(fmt.Sprint(err), "posts.db") != c.hasData {
			t.Errorf("%s: error of a move = %v, want one that names the database = %v", name, err, c.hasData)
		}
	}
}

func TestLossNamesAllPaths(t *testing.T) {
	set := namingSet(t, "", false)
	set.GuardData(nil).Follow(fence.LiveCopy{Place: fence.Lost, HasData: true, Command: "choose"})
	advice := fmt.Sprint(set.units[0].awaitedData())
	if !strings.Contains(advice, "blog-db/posts.db") || !strings.Contains(advice, set.storeOf("a").Data()) {
		t.Errorf("advice = %q, want the database and the state directory", advice)
	}
}

func TestOnlyAMissingNamedFileKeepsTheChoice(t *testing.T) {
	for _, isMissing := range []bool{true, false} {
		set := namingSet(t, "db", false)
		u, chosen := set.units[0], fence.LiveCopy{Place: fence.Here, HasData: true}
		db := u.inventory().Named()[0]
		testkit.Check(t, errors.Join(set.storeOf("a").SetNamedPaths(u.NamedPaths()), set.storeOf("a").ExpectNamedData([]string{db})))
		guard := set.GuardData(nil)
		guard.Follow(chosen)

		if isMissing {
			testkit.Check(t, os.Remove(db))
		} else {
			testkit.Check(t, os.Chmod(db, 0o400))
		}
		if got := guard.Follow(chosen).HasData; got != isMissing {
			t.Errorf("missing = %v, or else read-only: has data = %v", isMissing, got)
		}
	}
}

// A machine of 0.13 gives its site up without knowing that a named file is data.
func TestStandbyNamesItsNamedFile(t *testing.T) {
	for files, want := range map[string]bool{"state": false, "db": true} {
		set := namingSet(t, files, false)
		testkit.WriteFile(t, set.path(notLiveFile), "", 0o600)
		report := set.GuardData(nil).Follow(fence.LiveCopy{Place: fence.Elsewhere, HasData: true, Chosen: "east"})
		if report.HasUnmerged != want {
			t.Errorf("unmerged with the files %q = %v, want %v", files, report.HasUnmerged, want)
		}
	}
}

func TestDeletedNamedFileKeepsTheChoice(t *testing.T) {
	set := namingSet(t, "db", false)
	guard, chosen := set.GuardData(nil), fence.LiveCopy{Place: fence.Here, HasData: true}
	guard.Follow(chosen)

	testkit.Check(t, os.Remove(set.units[0].inventory().Named()[0]))
	if !guard.Follow(chosen).HasData {
		t.Error("the site has no data once its plugin has deleted a named file, want the choice to last")
	}
}
