package docs

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
)

// long runs what takes minutes too.
var long = os.Getenv("ONELEASE_SOAK") == "1"

// pageLimit is for a page as a whole.
func pageLimit() time.Duration {
	if long {
		return 20 * time.Minute
	}
	return 8 * time.Minute
}

// TestDocs runs the pages, side by side. With ONELEASE_TEST=netns it fails where it cannot.
func TestDocs(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	if err := namespaces(t.Context(), t.TempDir()); err != nil {
		if switches.On(switches.Netns) {
			t.Fatal(err)
		}
		t.Skip(err)
	}
	program := filepath.Dir(programs.Build(t, "cmd/onelease"))
	pages, err := Pages("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		t.Run(page.Path, func(t *testing.T) {
			t.Parallel()
			runPage(t, page, program)
		})
	}
	for page := range plans {
		if _, err := os.Stat(filepath.Join("../..", page)); err != nil {
			t.Errorf("there is a plan of a page that is not there: %v", err)
		}
	}
}

// runPage runs one in namespaces, or right here looks that all of it is left out.
func runPage(t *testing.T, page Page, program string) {
	if allLeft(t, page.Path, Steps(page.Text)) {
		return
	}
	ctx, cancel := context.WithTimeout(t.Context(), pageLimit()+10*time.Second)
	defer cancel()
	began := time.Now()
	output, err := runInside(ctx, page.Path, program, t.TempDir())
	t.Logf("%.1f s\n%s", time.Since(began).Seconds(), strings.TrimSpace(string(output)))
	if err != nil {
		t.Error(err)
	}
}

// allLeft reports whether nothing of the page is to be run.
func allLeft(t *testing.T, page string, steps []Step) bool {
	t.Helper()
	notes, err := plans[page].notes(steps)
	if err != nil {
		t.Error(err)
	}
	for i := range steps {
		if notes[i].left(long) == "" {
			return false
		}
	}
	return true
}
