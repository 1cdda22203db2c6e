package released_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestInterruptedWork opens what failed releases, a full disk and crashes have left.
func TestInterruptedWork(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	for _, c := range []struct {
		name  string
		since releases.Release
		test  func(t *testing.T, release, program string)
	}{
		{"linked folder", "0.8", testLinkedFolder},
		{"next data", "0.8", testNextData},
		{"full disk", "0.8", testFullDisk},
		{"trial", "0.8", testInterruptedTrial},
		{"lost blocks", "0.8", testLostBlocks},
		{"deleted copy", "0.9", testDeletedCopy},
		{"exit copy", "0.9", testExitCopy},
		{"incomplete exit copy", "0.9", testIncompleteExitCopy},
		{"overwritten program", "0.9", testOverwrittenProgram},
	} {
		for _, release := range releases.Since(c.since) {
			t.Run(release.String()+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				c.test(t, release.String()+"/", program)
			})
		}
	}
}

// pluginWithLinks copies a plugin's directory, restores its links, and returns to version 2 of its program. Links to
// the recorded folder "uploads" lead to the copy that is returned.
func pluginWithLinks(t *testing.T, release, name string) (dir, uploads string) {
	dir, uploads = copyOf(t, release+name), copyOf(t, release+"uploads")
	for line := range strings.Lines(goldenfiles.Read(t, release+"plugin-links.txt")) {
		path, target, _ := strings.Cut(strings.TrimSpace(line), " ")
		if path, ok := strings.CutPrefix(path, name+"/"); ok {
			testkit.Check(t, os.Symlink(strings.Replace(target, "/mnt/uploads", uploads, 1), filepath.Join(dir, path)))
		}
	}
	useConfirmedProgram(t, release, dir)
	return dir, uploads
}

// runAndRelease starts version 2 of the plugin, and then releases version 1.
func runAndRelease(t *testing.T, dir, program string) notesData {
	data, process := runNotes(t, dir, program)
	testkit.Until(t, "all sites are ready", func() bool { return process.Watch().Ready() })
	testkit.Must(backendprocess.Rollback(t.Context(), process.Control(), "notes"))
	return data
}

func testLinkedFolder(t *testing.T, release, program string) {
	dir, uploads := pluginWithLinks(t, release, "plugin-linked")
	_, process := runNotes(t, dir, program)
	testkit.Until(t, "all sites are ready", func() bool { return process.Watch().Ready() })
	if got := string(testkit.Must(os.ReadFile(uploads + "/picture"))); got != "original\n" {
		t.Errorf("file in the linked folder = %q, want the original", got)
	}
}

func restoreNotes(t *testing.T, process *upprocess.Process, from serviceset.RestoreSource, mode backendprocess.RestoreMode) {
	t.Helper()
	testkit.Check(t, backendprocess.RestoreData(t.Context(), process.Control(), "notes", from, mode, nil))
}

// testNextData follows the advice for a link data.next, which releases up to 0.12 have used.
func testNextData(t *testing.T, release, program string) {
	dir, _ := pluginWithLinks(t, release, "plugin-next")
	data, process := runNotes(t, dir, program)
	advice := "onelease plugin restore notes " + onlyMatch(t, dir, "data.displaced-*")
	testkit.Until(t, "all sites are ready, and the status names the command", func() bool {
		status := process.Watch()
		return status.Ready() && strings.Contains(fmt.Sprint(status.Checks), advice)
	})
	if _, err := backendprocess.Rollback(t.Context(), process.Control(), "notes"); !strings.Contains(fmt.Sprint(err), advice) {
		t.Errorf("rollback beside the link = %v, want a refusal with %q", err, advice)
	}

	restoreNotes(t, process, serviceset.RestoreSource{Copy: strings.Fields(advice)[4]}, backendprocess.RestoreWithRollback)
	const displaced = "1\n2\n2\n3\n"
	data.wantStart(t, displaced, "1")
	if _, err := os.Lstat(string(data) + ".next"); err == nil {
		t.Error("the link exists after the restore, want it removed")
	}
}

func testFullDisk(t *testing.T, release, program string) {
	dir, _ := pluginWithLinks(t, release, "plugin-full")
	data := string(runAndRelease(t, dir, program))
	if partial := testkit.Must(filepath.Glob(data + ".partial*")); len(partial) > 0 {
		t.Errorf("partial copies after a release = %q, want none", partial)
	}
	if displaced := testkit.Must(filepath.Glob(data + "/.onelease-displaced-*/starts")); len(displaced) != 1 {
		t.Errorf("files that were displaced in place = %q, want the recorded one", displaced)
	}
}

func followRevisions(cfg *upprocess.Config) {
	cfg.FollowRevisions, cfg.Services, cfg.Sites = true, nil, nil
}

// testInterruptedTrial opens a machine that has died during a deployment, and has left its cookies.
func testInterruptedTrial(t *testing.T, release, program string) {
	dir := copyOf(t, release+"machine-trial")
	provideProgram(t, dir, program)
	process, _ := runSites(t, dir, true, followRevisions)
	var record rollout.Record
	testkit.Until(t, "the trial has ended, and all sites are ready", func() bool {
		if !process.Watch().Ready() {
			return false
		}
		client := rollout.Client{Control: process.Control()}
		record = testkit.Must(client.Current(t.Context())).Record
		return record.LastNumber == 5 && record.Trial.ID == 0
	})
	hasLongFailure := slices.ContainsFunc(record.Outcomes, func(o rollout.Outcome) bool { return len(o.Failure) == 1199 })
	if record.Confirmed.Number != 3 || !hasLongFailure {
		t.Errorf("record = %+v, want revision 3, and an earlier failure that was cut to 1,199 bytes", record)
	}

	shop := readKeys(t, release+"up/sites/shop/destination.dat")
	if m, _ := process.Member(); !sealedkeys.IsErased(m.Node().Store().State(), shop.Destination.Hash()) {
		t.Error("the erasure of shop is lost")
	}
}

// testLostBlocks needs the copy of blog's list. That of shop was emptied.
func testLostBlocks(t *testing.T, release, program string) {
	dir := copyOf(t, release+"single")
	provideProgram(t, dir, program)
	testkit.Check(t, os.Remove(filepath.Join(dir, "sites/blog/blocked")))
	process, _ := runSites(t, dir, false, followRevisions)
	testkit.Until(t, "all sites are ready", func() bool { return len(process.Sites()) == 3 && process.Watch().Ready() })
	for site, want := range map[string]int{"blog": 1, "shop": 0} {
		sites := testkit.Must(backendprocess.AskVisitors(t.Context(), process.Control(), backendprocess.VisitorRequest{Site: site}))
		if got := len(sites[0].Blocked); got != want {
			t.Errorf("%s blocks %d visitors, want %d", site, got, want)
		}
	}
}

// testDeletedCopy opens the rest of a copy that was being deleted from a full disk.
func testDeletedCopy(t *testing.T, release, program string) {
	dir := copyOf(t, release+"plugin-deleted")
	partial := onlyMatch(t, dir, "data.partial-data.before-release-*")
	if kept := plugindata.Of(dir, "notes").Kept(); len(kept) > 0 {
		t.Errorf("copies = %q, want none", kept)
	}

	runAndRelease(t, dir, program).wantStart(t, "1\n2\n2\n2\n", "1")
	if userfile.Exists(partial) {
		t.Errorf("%s exists after a release, want it removed", partial)
	}
}

// onlyMatch returns the one entry beside the plugin's data that matches a pattern.
func onlyMatch(t *testing.T, dir, pattern string) string {
	t.Helper()
	paths := testkit.Must(filepath.Glob(filepath.Join(dir, "services/notes", pattern)))
	if len(paths) != 1 {
		t.Fatalf("matches of %s = %q, want one", pattern, paths)
	}
	return paths[0]
}

// runBesideExitCopy starts the plugin, and checks that it gets the files of version 2, and that the status names the copy.
func runBesideExitCopy(t *testing.T, dir, program, exitCopy string) (notesData, *upprocess.Process) {
	data, process := runNotes(t, dir, program)
	testkit.Until(t, "all sites are ready, and the status names "+exitCopy, func() bool {
		status := process.Watch()
		return status.Ready() && strings.Contains(fmt.Sprint(status.Checks), exitCopy)
	})
	data.wantStart(t, "2\n", "2")
	return data, process
}

// testExitCopy returns to the files that version 1 has saved at its exit.
func testExitCopy(t *testing.T, release, program string) {
	dir, _ := pluginWithLinks(t, release, "plugin-exit")
	exitCopy := onlyMatch(t, dir, "data.at-exit-*Z")
	files := testkit.Files(exitCopy)
	data, process := runBesideExitCopy(t, dir, program, exitCopy)

	restoreNotes(t, process, serviceset.RestoreSource{Copy: exitCopy}, backendprocess.RestoreOnly)
	data.wantStart(t, "1\n", "2")
	if got := testkit.Files(string(data)); !slices.Equal(got, files) {
		t.Errorf("files after the return = %q, want %q", got, files)
	}
}

// testIncompleteExitCopy checks that a release keeps such a copy, which may have files that exist nowhere else.
func testIncompleteExitCopy(t *testing.T, release, program string) {
	dir, _ := pluginWithLinks(t, release, "plugin-incomplete")
	exitCopy := onlyMatch(t, dir, "data.at-exit-*.incomplete")
	files := testkit.Files(exitCopy)
	_, process := runBesideExitCopy(t, dir, program, exitCopy)

	testkit.Must(backendprocess.Reload(t.Context(), process.Control(), "notes"))
	if got := testkit.Files(exitCopy); len(got) == 0 || !slices.Equal(got, files) {
		t.Errorf("files of the copy after a release = %q, want %q, which must not be empty", got, files)
	}
}

// testOverwrittenProgram needs the checksum of the program that ran before the first revision.
func testOverwrittenProgram(t *testing.T, release, program string) {
	dir := copyOf(t, release+"plugin-deployed")
	state := goldenfiles.Read(t, release+"plugin-deployed/revisions/state.json")
	testkit.WriteFile(t, filepath.Join(dir, "revisions/state.json"), strings.ReplaceAll(state, "/mnt/plugin-deployed", dir), 0o600)
	_, process := runNotes(t, dir, program, func(cfg *upprocess.Config) { cfg.FollowRevisions = true })
	testkit.Until(t, "all sites are ready", func() bool { return process.Watch().Ready() })

	client := rollout.Client{Control: process.Control(), Progress: io.Discard}
	record := testkit.Must(client.Current(t.Context())).Record
	if _, err := client.PlanRollback(t.Context(), record); err != nil {
		t.Errorf("PlanRollback with the recorded program = %v, want no error", err)
	}

	path := filepath.Join(dir, "notes.plugin")
	testkit.Check(t, os.Remove(path))
	testkit.WriteFile(t, path, goldenfiles.Read(t, release+"plugin-deployed/notes.plugin")+"# changed\n", 0o500)
	if _, err := client.PlanRollback(t.Context(), record); err == nil || !strings.Contains(err.Error(), "no longer the earlier program") {
		t.Errorf("PlanRollback with another program = %v, want a refusal", err)
	}
}
