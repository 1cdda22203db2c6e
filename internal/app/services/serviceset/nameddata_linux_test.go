package serviceset

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/ownrouter/fence"
	"github.com/onelease/onelease/internal/testkit"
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
	testkit.Check(t, os.MkdirAll(set.dirOf("a").Versions(), 0o700))
	return set
}

func TestWhoLacksTheNamedData(t *testing.T) {
	for name, c := range map[string]struct {
		lost, brought    string
		unmanaged, lacks bool
	}{
		"nothing copied":             {lost: "db", lacks: true},
		"empty file":                 {lost: "db", brought: "empty-db", lacks: true},
		"only the state copied":      {lost: "db state", brought: "state", lacks: true},
		"only the template is there": {lost: "db template", brought: "template", lacks: true},
		"state instead of the file":  {lost: "db", brought: "state", lacks: true},
		"files instead of the state": {lost: "state", brought: "db template", lacks: true},
		"all copied":                 {lost: "db state", brought: "db state"},
		"template on all machines":   {lost: "template", brought: "template"},
		"never written":              {},
		"unmanaged":                  {lost: "db", unmanaged: true},
	} {
		live := namingSet(t, c.lost, c.unmanaged)
		testkit.Check(t, live.dirOf("a").SetNamedPaths(live.units[0].NamedPaths()))
		count := live.GuardData().Follow(fence.LiveCopy{Place: fence.Here}).Directories

		next := namingSet(t, c.brought, c.unmanaged)
		report := next.GuardData().Follow(fence.LiveCopy{Place: fence.Lost, Directories: count})
		if report.LacksData != c.lacks {
			t.Errorf("%s: lacks the data = %v, want %v", name, report.LacksData, c.lacks)
		}
		if !c.lacks {
			continue
		}

		advice := fmt.Sprint(next.units[0].awaitedData())
		namesState := strings.Contains(advice, next.dirOf("a").Data())
		if !strings.Contains(advice, "blog-db/posts.db") || namesState != strings.Contains(c.lost, "state") {
			t.Errorf("%s: advice = %q, want the database, and the state directory only if that had data", name, advice)
		}
	}
}
