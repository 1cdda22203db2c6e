package ratchet

import (
	"os"
	"testing"
)

// A backup that is restored in place lacks later reservations, and must not be resumed.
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
			t.Errorf("%s: %d values are resumed, reason: %v", name, len(values), next.Discarded())
		}
	}
}
