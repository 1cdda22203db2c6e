package released_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestCopiesOfPluginData opens each kind of copy that a release can leave. Each was made before version 3 of the
// plugin started. The process continues with that version, or with version 2.
func TestCopiesOfPluginData(t *testing.T) {
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	for _, release := range releases.Since("0.7") {
		t.Run(release.String(), func(t *testing.T) {
			t.Parallel()
			testCopiesOfPluginData(t, release.String()+"/", program)
		})
	}
}

func testCopiesOfPluginData(t *testing.T, release, program string) {
	const copied = "1\n2\n2\n"
	for _, c := range []struct {
		name, dir, version string
		recordedCopy       string
		wantStarts         string
		wantCopy           string // "" for none
	}{
		{"no visitors, undone", "plugin-undo", "2", "data.undo", copied + "2\n", ""},
		{"no visitors, begun again", "plugin-undo", "3", "data.undo", copied + "3\n", "data.before-"},
		{"had visitors, stays", "plugin-trial", "3", "data.trial", copied + "3\n3\n", "data.before-"},
		{"an abandoned trial keeps both", "plugin-trial", "2", "data.trial", copied + "3\n2\n", "data.before-"},
		{"a kept copy stays", "plugin-kept", "2", "data.before-", copied + "3\n2\n2\n", "data.before-"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir := copyOf(t, release+c.dir)
			copyIn := func(prefix string) notesData {
				copies := testkit.Must(filepath.Glob(filepath.Join(dir, "services/notes", prefix+"*")))
				isBeforeVersion2 := func(path string) bool { return notesData(path).starts() == "1\n" } // kept since 0.8
				return notesData(strings.Join(slices.DeleteFunc(copies, isBeforeVersion2), " "))
			}
			if got := copyIn(c.recordedCopy).starts(); got != copied {
				t.Fatalf("recorded starts in %s = %q, want %q", c.recordedCopy, got, copied)
			}
			if c.version == "2" {
				useConfirmedProgram(t, release, dir)
			}

			data, process := runNotes(t, dir, program)
			testkit.Until(t, "the plugin runs on its data", func() bool {
				return process.Watch().Ready() && copyIn("data.undo")+copyIn("data.trial") == ""
			})
			if got := data.starts(); got != c.wantStarts {
				t.Errorf("starts of the plugin = %q, want %q", got, c.wantStarts)
			}
			if c.wantCopy == "" {
				if left := copyIn("data.before-"); left != "" {
					t.Errorf("copies = %s, want none", left)
				}
			} else if got := copyIn(c.wantCopy).starts(); got != copied {
				t.Errorf("starts in %s = %q, want %q", c.wantCopy, got, copied)
			}
			if got := copyIn("data.displaced-"); c.recordedCopy == "data.undo" && got.starts() != copied+"3\n" {
				t.Errorf("starts in the displaced data = %q, want those of version 3 too", got.starts())
			}
			for _, kept := range plugindata.Of(dir, "notes").Kept() {
				if status := fmt.Sprint(process.Watch().Checks); !strings.Contains(status, kept) {
					t.Errorf("status = %q, want it to name %s", status, kept)
				}
			}
		})
	}
}

// useConfirmedProgram replaces the plugin in dir by its version 2.
func useConfirmedProgram(t *testing.T, release, dir string) {
	confirmed := goldenfiles.Read(t, release+"plugin/notes.plugin")
	testkit.Check(t, os.Remove(filepath.Join(dir, "notes.plugin")))
	testkit.WriteFile(t, filepath.Join(dir, "notes.plugin"), confirmed, 0o500)
}
