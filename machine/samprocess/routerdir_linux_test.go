package samprocess

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/cleanertest"
)

func TestRouterDirsOutlastCleaners(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	t.Setenv("STATE_DIRECTORY", "")
	synctest.Test(t, func(t *testing.T) {
		listen := []string{"127.0.0.1:7656"}
		named := testkit.Must(openRouterDir(listen))
		temporary := testkit.Must(openRouterDir(listen)) // the name is in use
		for _, d := range []*routerDir{named, temporary} {
			cache := testkit.WriteFile(t, filepath.Join(d.of("a"), "cache"), "", 0o600)
			d.watch([]onelease.Router{{Name: "a"}})
			cleanertest.Clean(t, tmp)
			if !userfile.Exists(cache) {
				t.Errorf("the cleaner has deleted %s", cache)
			}

			testkit.Check(t, os.RemoveAll(d.path))
			time.Sleep(time.Minute + time.Second)
			if err := os.WriteFile(cache, nil, 0o600); err != nil {
				t.Errorf("save a cache after the directory has vanished: %v", err)
			}
			testkit.Check(t, d.close())
		}
	})
}
