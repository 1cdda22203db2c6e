package lastwrite

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// TestOf runs in virtual time, so the real times of the directories lie in the future.
func TestOf(t *testing.T) {
	for _, test := range []struct {
		path, written string
		counts        bool
	}{
		{"data", "data/a/b", true},
		{"data", "elsewhere/a", true},
		{"data", "data.release", false},
		{"notes.db", "notes.db", true},
		{"notes.db", "notes.db-wal", true},
		{"notes.db", "other.db", false},
	} {
		root := t.TempDir()
		testkit.Check(t, os.MkdirAll(root+"/data/a", 0o700))
		testkit.Check(t, os.Mkdir(root+"/elsewhere", 0o700))
		testkit.Check(t, os.Symlink("../elsewhere", root+"/data/link"))
		testkit.Check(t, os.Symlink("..", root+"/data/a/loop"))
		file := testkit.WriteFile(t, filepath.Join(root, test.written), "", 0o600)

		synctest.Test(t, func(t *testing.T) {
			testkit.Check(t, os.Chtimes(file, time.Now(), time.Now().Add(time.Millisecond))) // the disk's clock is ahead
			if got := Of(filepath.Join(root, test.path)); got.Equal(time.Now()) != test.counts {
				t.Errorf("Of(%s) after a write to %s = %v, want that write: %v", test.path, test.written, got, test.counts)
			}
		})
	}
}
