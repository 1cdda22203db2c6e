package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestPendingReplacesNothing(t *testing.T) {
	path := filepath.Join(t.TempDir(), "archive")
	begin := func(content string) *Pending {
		p, err := Begin(path)
		if err != nil {
			t.Fatal(err)
		}
		p.WriteString(content)
		return p
	}
	first, second := begin("first"), begin("second")
	if _, err := os.Stat(path); err == nil {
		t.Error("file exists before Publish")
	}

	if err := first.Publish(); err != nil {
		t.Fatal(err)
	}
	if err := second.Publish(); !errors.Is(err, fs.ErrExist) {
		t.Errorf("second Publish = %v, want fs.ErrExist", err)
	}
	first.Close()
	second.Close()

	content, _ := os.ReadFile(path)
	entries, _ := os.ReadDir(filepath.Dir(path))
	if string(content) != "first" || len(entries) != 1 {
		t.Errorf("content = %q, entries = %v; want only the first file", content, entries)
	}
}
