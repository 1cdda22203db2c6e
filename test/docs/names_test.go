package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var testName = regexp.MustCompile(`\b(Test|Benchmark)[A-Z]\w*`)

// TestNamedTests checks that every test named in a page, or in a plan as the reason for skipping a
// step, exists.
func TestNamedTests(t *testing.T) {
	named := map[string]string{} // maps a test's declaration to the page that names it
	pages, err := AllPages("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		for _, name := range testName.FindAllString(page.Text, -1) {
			named["func "+name+"("] = page.Path
		}
	}
	for page, plan := range plans {
		for _, note := range plan.Notes {
			for _, name := range testName.FindAllString(note.Not+note.Slow, -1) {
				named["func "+name+"("] = page
			}
		}
	}
	err = filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for name := range named {
			if strings.Contains(string(text), name) {
				delete(named, name)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for name, page := range named {
		t.Errorf("%s or its plan names a missing test: %s", page, name)
	}
}
