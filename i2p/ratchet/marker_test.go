package ratchet

import (
	"os"
	"testing"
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
		put(t, store, 1, "second reservation", true)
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
