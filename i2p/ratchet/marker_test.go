package ratchet

import (
	"os"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestRestoreInPlace checks that a backup that is restored in place is not resumed, since it lacks
// later reservations.
func TestRestoreInPlace(t *testing.T) {
	for name, restoreMarker := range map[string]func(old, current string) error{
		"file only": func(_, _ string) error { return nil },
		"cp":        func(old, _ string) error { return os.WriteFile(old, nil, 0o600) },
		"rsync --delete": func(old, current string) error {
			defer os.Remove(current)
			return os.WriteFile(old, nil, 0o600)
		},
	} {
		dir := t.TempDir()
		store, _ := take(t, dir)
		file := store.file
		put(t, store, 1, "first reservation", true)
		old := file.marker.path
		backup, err := os.ReadFile(file.Name())
		if err != nil {
			t.Fatal(err)
		}
		put(t, store, 2, "second reservation", true) // Close would move to a new file after a replacement
		store.Close()
		if err := os.WriteFile(file.Name(), backup, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := restoreMarker(old, file.marker.path); err != nil {
			t.Fatal(err)
		}
		if next, values := take(t, dir); len(values) != 0 || next.Discarded() == nil {
			t.Errorf("%s: %d values resumed, Discarded = %v; want none and a reason", name, len(values), next.Discarded())
		}
	}
}

// TestRestoreBesideCompaction checks that a backup of a file which has since been compacted is never resumed.
func TestRestoreBesideCompaction(t *testing.T) {
	for want, deletesNewer := range map[string]bool{"second reservation": false, "": true} {
		dir, backup := t.TempDir(), t.TempDir()
		store, _ := take(t, dir)
		put(t, store, 1, "first reservation", true)
		testkit.Check(t, os.CopyFS(backup, os.DirFS(dir)))
		put(t, store, 1, "second reservation", true)
		testkit.Check(t, store.Close())

		if deletesNewer {
			testkit.Check(t, os.RemoveAll(dir))
		}
		testkit.Check(t, os.CopyFS(dir, os.DirFS(backup)))
		if _, values := take(t, dir); values[1] != want {
			t.Errorf("resumed value = %q, want %q", values[1], want)
		}
	}
}
