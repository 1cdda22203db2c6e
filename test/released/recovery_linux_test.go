package released_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/deployment/rollout"
	"github.com/onelease/onelease/internal/app/process/backendprocess"
	"github.com/onelease/onelease/internal/app/process/upprocess"
	"github.com/onelease/onelease/internal/cluster/sealedkeys"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
)

// TestInterruptedWork opens what failed releases, a full disk and crashes have left.
func TestInterruptedWork(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	for _, release := range releases.Since("0.8") {
		for name, test := range map[string]func(t *testing.T, release, program string){
			"linked folder": testLinkedFolder, "next data": testNextData, "full disk": testFullDisk,
			"trial": testInterruptedTrial, "lost blocks": testLostBlocks,
		} {
			t.Run(release.String()+"/"+name, func(t *testing.T) {
				t.Parallel()
				test(t, release.String()+"/", program)
			})
		}
	}
}

// pluginWithLinks copies a plugin's directory, restores its links, and returns to version 2 of its program. Links to
// the recorded folder "uploads" lead to the copy that is returned.
func pluginWithLinks(t *testing.T, release, name string) (dir, uploads string) {
	dir, uploads = copyOf(t, release+name), copyOf(t, release+"uploads")
	for line := range strings.Lines(string(testkit.Must(os.ReadFile("testdata/" + release + "plugin-links.txt")))) {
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

func testNextData(t *testing.T, release, program string) {
	dir, _ := pluginWithLinks(t, release, "plugin-next")
	const displaced = "1\n2\n2\n3\n"
	runAndRelease(t, dir, program).wantStart(t, displaced, "1")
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

	shop := testkit.Must(i2p.ReadKeyFile("testdata/" + release + "up/sites/shop/destination.dat"))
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
