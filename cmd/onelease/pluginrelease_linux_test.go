package main

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// converting returns a version of the plugin "notes" that appends its number to the page, and exits at a newer format.
func converting(t *testing.T, version int, then string) string {
	const commands = `[ "$(cat format || echo 0)" -le %d ] || exit 1
[ "$(cat format)" = %[1]d ] || { echo %[1]d >format; printf %[1]d >>index.html; }
%s`
	return scriptPlugin(t, "notes", fmt.Sprintf(commands, version, then))
}

// startNotes deploys version 1 of converting, and returns the service's directory.
func startNotes(t *testing.T) (w *sitesWorld, dir string) {
	w = sitesOnStockRouters(t)
	w.follow("")
	awaitStatus(t, w.dir, "no site to serve yet")
	do(t, w.applying(w.notesSite(converting(t, 1, ""), ""))...)
	w.awaitPage("app", "", "1")
	return w, filepath.Join(w.dir, "sites/app/services/notes")
}

func wantInOutput(t *testing.T, output string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			t.Errorf("output lacks %q:\n%s", text, output)
		}
	}
}

// TestReturnToACopy follows the advice for an old version that cannot read the converted data.
func TestReturnToACopy(t *testing.T) {
	skipDeployments(t)
	w, dir := startNotes(t)
	out := try(t, "", w.applying(w.notesSite(converting(t, 2, ""), ""))...).stdout
	kept := testkit.Must(filepath.Glob(dir + "/data.before-*"))[0]
	wantInOutput(t, out, "its visitors wait while its data is copied (2 files, 3 bytes)", kept)
	w.awaitPage("app", "", "12")
	refused := try(t, "", "apply", "--rollback", "--yes", "--dir", w.dir)
	wantInOutput(t, refused.stderr, "exited before it was ready", "onelease plugin restore NAME COPY --rollback", "the displaced files are in "+dir)
	awaitStatus(t, w.dir, "up is ready", kept)

	out = do(t, "plugin", "restore", "notes", kept, "--rollback", "--dir", w.dir)
	wantInOutput(t, out, "the data returns to the copy "+kept, "Done: revision 1")
	w.awaitPage("app", "", "1")
	if left := testkit.Must(filepath.Glob(dir + "/data.before-*/index.html")); len(left) != 2 || string(testkit.Must(os.ReadFile(left[1]))) != "12" {
		t.Errorf("copies = %q, want the converted data in the second of two", left)
	}
}

// TestReturnToACopyAfterARollback follows docs/plugin-data.md after a release that has passed, but damaged the data.
func TestReturnToACopyAfterARollback(t *testing.T) {
	skipDeployments(t)
	w, dir := startNotes(t)
	do(t, w.applying(w.notesSite(scriptPlugin(t, "notes", "printf damaged >index.html"), ""))...)
	good := testkit.Must(filepath.Glob(dir + "/data.before-*"))[0]
	if out := do(t, "apply", "--rollback", "--yes", "--dir", w.dir); strings.Contains(out, "deletes") {
		t.Errorf("the rollback deletes no copy, but printed:\n%s", out)
	}
	w.awaitPage("app", "", "damaged")

	plan := try(t, "", append(w.applying(w.notesSite(converting(t, 2, ""), ""))[:4], "--dry-run")...)
	wantInOutput(t, plan.stdout, "the release deletes the copy "+good)

	testkit.Check(t, os.Rename(good, dir+"/data.before-damage"))
	do(t, "plugin", "restore", "notes", "data.before-damage", "--dir", w.dir)
	w.awaitPage("app", "", "1")
	awaitStatus(t, w.dir, "up is ready", "data.before-damage")
}

func TestBackupNamesARolledBackPlugin(t *testing.T) {
	skipDeployments(t)
	w, path := sitesOnStockRouters(t), scriptPlugin(t, "notes", writesNote)
	w.follow(siteTable("blog", page(t, "blog")) + w.notesSite(path, ""))
	w.awaitPage("app", "", "first")
	backingUp := func() []string { return encrypted(t, "backup", filepath.Join(t.TempDir(), "backup"), "--dir", w.dir) }

	oldProgram := string(testkit.Must(os.ReadFile(path)))
	testkit.Check(t, os.Rename(scriptPlugin(t, "notes", ""), path))
	do(t, "plugin", "reload", "notes", "--dir", w.dir)
	do(t, backingUp()...)
	do(t, "plugin", "rollback", "notes", "--dir", w.dir)
	wantGaps(t, []string{"service notes: the backup lacks the program that this machine runs", "put the old one back, and repeat the backup"}, backingUp()...)

	testkit.WriteFile(t, path, oldProgram, 0o755)
	do(t, backingUp()...)
}

func TestRollbackEndsATrial(t *testing.T) {
	skipDeployments(t)
	w, dir := startNotes(t)
	stuck, shown := program(t, w.applying(w.notesSite(converting(t, 2, "exec sleep 600"), ""))...), new(logtest.Buffer)
	stuck.Stdout, stuck.Stderr = shown, shown
	testkit.Check(t, stuck.Start())
	defer stuck.Process.Kill()
	awaitStatus(t, w.dir, "paused for a release: the new version is starting")
	testkit.Until(t, "the command to show the pause", func() bool { return strings.Contains(shown.String(), "paused for a release") })

	out := try(t, "", "apply", "--rollback", "--yes", "--dir", w.dir)
	wantInOutput(t, out.stdout, "End the trial of revision 2", "Done: revision 1 is in force", dir+"/data.displaced-")
	code(t, stuck.Wait())
	wantInOutput(t, shown.String(), "reverted to revision 1: ended by apply --rollback")
	w.awaitPage("app", "", "1")
}

// TestOtherFailuresLeaveTheData reverts revisions that would start version 2 in each way that there is.
func TestOtherFailuresLeaveTheData(t *testing.T) {
	skipDeployments(t)
	w, dir := startNotes(t)
	next := w.notesSite(converting(t, 2, ""), "")
	wantUnchanged := func(when string) {
		t.Helper()
		if got := string(testkit.Must(os.ReadFile(dir + "/data/index.html"))); got != "1" {
			t.Fatalf("data after %s = %q, want 1", when, got)
		}
	}
	// This one fails only after the site has restarted, and version 2 has converted the data.
	sibling := fmt.Sprintf("[[site.service]]\nname = 'sibling'\npath = %q\nsettings = { root = '/proc/self/cwd', port = 81 }\n",
		scriptPlugin(t, "sibling", "(sleep 3; kill -KILL $$) &"))
	failsAfterPlan(t, exitFailed, "exited", w.applying(strings.Replace(next, "name = 'app'", "name = 'app'\nmax-streams = 99", 1)+sibling))
	wantUnchanged("a revision with a restart")
	awaitStatus(t, w.dir, "up is ready")
	if status := try(t, "", "status", "--dir", w.dir).stdout; strings.Contains(status, "rolled back") {
		t.Errorf("status blames the innocent plugin:\n%s", status)
	}

	blog := siteTable("blog", page(t, "blog"))
	do(t, append(w.applying(strings.Replace(blog, `"blog"`, `"app"`, 1)), "--drop", "data")...)
	failsAfterPlan(t, exitFailed, "exited", w.applying(next+sibling))
	wantUnchanged("the return of the service")

	do(t, append(w.applying(blog), "--drop", "sites")...)
	failsAfterPlan(t, exitFailed, "exited", w.applying(blog+next+sibling))
	wantUnchanged("the return of the site")

	keys := filepath.Join(t.TempDir(), "other.dat")
	do(t, "key", "generate", keys)
	testkit.Check(t, os.Rename(filepath.Join(w.dir, "sites/app/destination.dat"), filepath.Join(w.dir, "moved.dat")))
	dryRun := try(t, "", append(w.applying(blog + strings.Replace(next, "name = 'app'", fmt.Sprintf("name = 'app'\nkeys = %q", keys), 1))[:4], "--dry-run")...)
	wantInOutput(t, dryRun.stderr, "holds the data of another Destination")

	testkit.Check(t, os.Rename(filepath.Join(w.dir, "moved.dat"), filepath.Join(w.dir, "sites/app/destination.dat")))
	do(t, w.applying(blog+next)...)
	awaitStatus(t, w.dir, "up is ready")
	wantInOutput(t, try(t, "", "status", "--site", "app", "--dir", w.dir).stdout, "copies from before releases")
	if got := string(testkit.Must(os.ReadFile(dir + "/data/index.html"))); got != "12" {
		t.Errorf("data after the site has returned = %q, want 12", got)
	}
}

// TestSoakPause compares the pause of a release with a plain copy: make bench-pause.
func TestSoakPause(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") == "" {
		t.Skip("set ONELEASE_SOAK, or run make bench-pause")
	}
	for _, c := range []struct{ files, size int }{{1, 1e9}, {100_000, 200}} {
		t.Run(fmt.Sprint(c.files, " files"), func(t *testing.T) {
			w, dir := startNotes(t)
			content := make([]byte, min(c.size, 1e6))
			new(rand.ChaCha8).Read(content)
			for i := range c.files {
				f := testkit.Must(os.OpenFile(testkit.WriteFile(t, fmt.Sprintf("%s/data/%d/%d", dir, i/100, i), "", 0o600), os.O_WRONLY, 0))
				for range c.size / len(content) {
					testkit.Must(f.Write(content))
				}
				testkit.Check(t, f.Close())
			}
			run := func(script string) time.Duration {
				began := time.Now()
				testkit.Check(t, exec.Command("sh", "-c", script, dir).Run())
				return time.Since(began)
			}
			run(`sync -f "$0"`)

			var plain, paused time.Duration
			for version := 2; version <= 4; version++ {
				copied := run(fmt.Sprintf(`cp -a "$0/data" "$0/plain-%d" && sync -f "$0"`, version))
				pause := longestWait(w, w.applying(w.notesSite(converting(t, version, ""), "")))
				load, _, _ := strings.Cut(string(testkit.Must(os.ReadFile("/proc/loadavg"))), " ")
				t.Logf("cp -a and sync: %.1f s; pause: %.1f s; load average %s", copied.Seconds(), pause.Seconds(), load)
				plain, paused = plain+copied, paused+pause
				run(`sync -f "$0"`)
			}
			if ratio := paused.Seconds() / plain.Seconds(); ratio > 1.5 {
				t.Errorf("the pauses took %.2f times as long as the plain copies, want at most 1.5", ratio)
			}
		})
	}
}

// longestWait runs a command, and returns the longest time between two pages of a visitor that keeps asking.
func longestWait(w *sitesWorld, args []string) (longest time.Duration) {
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: w.dial, DisableKeepAlives: true}}
	url, done := "http://"+w.site("app").Destination, make(chan error, 1)
	go func() { done <- program(w.t, args...).Run() }()
	for last := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		hasExited := len(done) > 0
		if response, err := client.Get(url); err == nil {
			response.Body.Close()
			longest, last = max(longest, time.Since(last)), time.Now()
			if hasExited {
				testkit.Check(w.t, <-done)
				return longest
			}
		}
	}
}

func TestReloadRestartsADeployedPlugin(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("edge", w.a), "")
	m.follow("", "--cluster", m.address, "--name", "east", "--echo")
	awaitStatus(t, m.dir, "up is ready")
	program := scriptPlugin(t, "notes", "printf 1 >>index.html")
	do(t, m.applying(fmt.Sprintf("service = [{ path = %q, settings = { root = '/proc/self/cwd' } }]", program))...)
	testkit.Check(t, os.Rename(scriptPlugin(t, "notes", "printf 2 >>index.html"), program))

	do(t, "plugin", "reload", "notes", "--dir", m.dir)
	do(t, "plugin", "reload", "notes", "--cluster", "--dir", m.dir)
	if starts := string(testkit.Must(os.ReadFile(m.dir + "/services/notes/data/index.html"))); starts != "111" {
		t.Errorf("versions that have started = %s, want the deployed one three times", starts)
	}
	awaitStatus(t, m.dir, "up is ready", "revision 1 is in force")
	wantInOutput(t, try(t, "", "plugin", "rollback", "notes", "--cluster", "--dir", m.dir).stderr, "comes from a revision")
}
