package docs

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
)

// long enables the steps that take minutes.
var long = os.Getenv("ONELEASE_SOAK") == "1"

// pageTimeout returns the time limit for a whole page.
func pageTimeout() time.Duration {
	if long {
		return 20 * time.Minute
	}
	return 8 * time.Minute
}

// TestDocs runs the pages in parallel. If namespaces are unavailable it is skipped, or fails with
// ONELEASE_TEST=netns.
func TestDocs(t *testing.T) {
	needNamespaces(t)
	edge, err := i2pd.Program(i2pd.Newest)
	if err != nil {
		if switches.On(switches.Tools) {
			t.Fatal(err)
		}
		t.Skip(err)
	}
	program := filepath.Dir(programs.Build(t, "cmd/onelease")) + ":" + filepath.Dir(edge)
	pages, err := Pages("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		if page.Path == tutorial {
			continue // TestTutorial runs it
		}
		t.Run(page.Path, func(t *testing.T) {
			t.Parallel()
			runPage(t, page, program)
		})
	}
	for page := range plans {
		if _, err := os.Stat(filepath.Join("../..", page)); err != nil {
			t.Errorf("plan refers to a missing page: %v", err)
		}
	}
}

func needNamespaces(t *testing.T) {
	t.Helper()
	switches.SkipUnlessLong(t)
	if err := checkNamespaces(t.Context(), t.TempDir()); err != nil {
		if switches.On(switches.Netns) {
			t.Fatal(err)
		}
		t.Skip(err)
	}
}

// runPage runs a page in new namespaces, unless all of its steps are skipped.
func runPage(t *testing.T, page Page, program string) {
	if allSkipped(t, page.Path, Steps(page.Text)) {
		return
	}
	runAndLog(t, page.Path, program)
}

func runAndLog(t *testing.T, page, program string, env ...string) {
	ctx, cancel := context.WithTimeout(t.Context(), pageTimeout()+10*time.Second)
	defer cancel()
	began := time.Now()
	output, err := runInside(ctx, page, program, t.TempDir(), env...)
	t.Logf("%.1f s\n%s", time.Since(began).Seconds(), strings.TrimSpace(string(output)))
	if err != nil {
		t.Error(err)
	}
}

// allSkipped reports whether every step of the page is skipped.
func allSkipped(t *testing.T, page string, steps []Step) bool {
	t.Helper()
	notes, err := plans[page].notes(steps)
	if err != nil {
		t.Error(err)
	}
	for i := range steps {
		if notes[i].skipReason(long) == "" {
			return false
		}
	}
	return true
}
