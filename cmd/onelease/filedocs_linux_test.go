package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestFilesAreDocumented checks that docs/files.md lists what a deployment, a release and a move leave in the
// directories of a cluster's machines, and what a single machine creates.
func TestFilesAreDocumented(t *testing.T) {
	t.Run("cluster", func(t *testing.T) {
		c := newDataCluster(t, "east", "west", "north")
		for _, script := range []string{writesNote, writesNote + "\n# the next version"} {
			do(t, c.machines["east"].applying(notesTable("wiki", scriptPlugin(t, "notes", script), ""))...)
		}
		c.gather("west", "wiki")
		c.gather("north", "wiki")

		for _, m := range c.machines {
			checkFilesAreDocumented(t, m.dir)
		}
	})

	t.Run("single machine", func(t *testing.T) {
		checkFilesAreDocumented(t, startGuestbook(t, false).dir)
	})
}

// checkFilesAreDocumented checks a machine's directory, and those of its sites and plugins.
func checkFilesAreDocumented(t *testing.T, dir string) {
	t.Helper()
	patterns := documentedFiles()
	for _, level := range []string{"*", "sites/*/*", "sites/*/services/*/*"} {
		paths := testkit.Must(filepath.Glob(filepath.Join(dir, level)))
		if len(paths) == 0 {
			t.Errorf("nothing matches %s in %s", level, dir)
		}

		for _, path := range paths {
			matches := func(pattern string) bool { return testkit.Must(filepath.Match(pattern, filepath.Base(path))) }
			if !slices.ContainsFunc(patterns, matches) {
				t.Errorf("docs/files.md does not list %s", path)
			}
		}
	}
}

// documentedFiles returns a pattern for each name in the first column of the page's tables.
func documentedFiles() []string {
	page := string(testkit.Must(os.ReadFile("../../docs/files.md")))
	firstCell := regexp.MustCompile(`(?m)^\|[^|]*`)
	quotedName := regexp.MustCompile("`([^`/]+)[^`]*`")

	patterns := []string{".new-*"} // a file that is being replaced
	for _, cell := range firstCell.FindAllString(page, -1) {
		for _, name := range quotedName.FindAllStringSubmatch(cell, -1) {
			patterns = append(patterns, strings.ReplaceAll(name[1], "NAME", "*"))
		}
	}
	return patterns
}
