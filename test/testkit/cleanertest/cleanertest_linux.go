// Package cleanertest cleans a directory as systemd-tmpfiles cleans /tmp once all its files are old.
// packaging/testdaily.sh runs the real program.
//
//	cleanertest.Clean(t, tmp)
package cleanertest

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/testkit"
)

// Clean deletes everything below dir, except for locked directories and their content.
func Clean(t testing.TB, dir string) {
	t.Helper()
	for _, entry := range testkit.Must(os.ReadDir(dir)) {
		path := filepath.Join(dir, entry.Name())
		if entry.IsDir() {
			if isLocked(path) {
				continue
			}
			Clean(t, path)
		}
		_ = os.Remove(path) // it may have a locked directory
	}
}

func isLocked(dir string) bool {
	f := testkit.Must(os.Open(dir))
	defer f.Close()
	defer unix.Flock(int(f.Fd()), unix.LOCK_UN) // another test's child may have a copy of the descriptor
	return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil
}
