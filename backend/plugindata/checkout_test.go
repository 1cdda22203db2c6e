package plugindata

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

func TestCheckoutKeepsWhatNoGroupHasHad(t *testing.T) {
	write := func(t *testing.T, d *Store, text string) {
		testkit.Check(t, os.MkdirAll(d.Data(), 0o700))
		testkit.WriteFile(t, filepath.Join(d.Data(), "book"), []byte(text), 0o600)
	}
	stop := func(t *testing.T, d *Store) {
		testkit.Check(t, d.AdoptCheckout())
		testkit.Check(t, d.EndCheckout())
	}

	for name, c := range map[string]struct {
		prepare  func(*testing.T, *Store)
		wantKept bool
	}{
		"after a crash":           {func(t *testing.T, d *Store) { testkit.Check(t, d.AdoptCheckout()); write(t, d, "unconfirmed") }, false},
		"after a stop":            {stop, false},
		"an outdated copy":        {func(t *testing.T, d *Store) { testkit.Check(t, d.SetRecord(Record{GivenUp: time.Now()})) }, false},
		"an edit after a stop":    {func(t *testing.T, d *Store) { stop(t, d); write(t, d, "an edit") }, true},
		"an edit, and a restart":  {func(t *testing.T, d *Store) { stop(t, d); write(t, d, "an edit"); testkit.Check(t, d.EndCheckout()) }, true},
		"files of unknown origin": {func(*testing.T, *Store) {}, true},
		"an unmerged copy": {func(t *testing.T, d *Store) {
			testkit.Check(t, d.SetRecord(Record{GivenUp: time.Now(), IsUnmerged: true}))
		}, true},
		"a restore": {func(t *testing.T, d *Store) { testkit.Check(t, d.SetRestored("group 1")) }, true},
		"after a crash in a trial": {func(t *testing.T, d *Store) {
			testkit.Check(t, d.AdoptCheckout())
			testkit.Check(t, os.CopyFS(d.path(undoName), os.DirFS(d.Data())))
			write(t, d, "converted")
			testkit.Check(t, d.EndCheckout())
		}, false},
		"an edit behind a link": {func(t *testing.T, d *Store) {
			volume := filepath.Join(t.TempDir(), "volume")
			testkit.Check(t, os.Rename(d.Data(), volume))
			testkit.Check(t, os.Symlink(volume, d.Data()))
			stop(t, d)
			write(t, d, "an edit")
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			d := Open(t.TempDir())
			write(t, d, "old")
			c.prepare(t, d)
			want := string(testkit.Must(os.ReadFile(filepath.Join(d.Data(), "book"))))

			_, kept, err := d.BeginCheckout(t.Context())
			testkit.Check(t, err)
			if (kept != "") != c.wantKept || (len(d.Unmerged()) > 0) != c.wantKept {
				t.Fatalf("kept = %q, and the unmerged copies are %q; want a copy: %t", kept, d.Unmerged(), c.wantKept)
			}
			if got, _ := os.ReadFile(filepath.Join(kept, "book")); c.wantKept && string(got) != want {
				t.Errorf("kept file = %q, want %q", got, want)
			}
		})
	}
}
