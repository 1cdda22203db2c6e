package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

func (w *sitesWorld) backingUp(file string) []string {
	return []string{"plugin", "backup", "notes", file, "--dir", w.dir}
}

// fillData adds files to one folder in a service's data.
func fillData(t *testing.T, dir string, files, size int) {
	content := []byte(strings.Repeat("x", min(size, 1e6)))
	testkit.Check(t, os.MkdirAll(dir+"/data/files", 0o700))
	for i := range files {
		f := testkit.Must(os.Create(fmt.Sprint(dir, "/data/files/", i)))
		for range size / len(content) {
			testkit.Must(f.Write(content))
		}
		testkit.Check(t, f.Close())
	}
}

// underRequests calls f while a request begins every 50 ms, and returns their durations. None may fail.
func (w *sitesWorld) underRequests(f func()) (durations []time.Duration) {
	client := http.Client{Timeout: testkit.HangLimit, Transport: &http.Transport{DialContext: w.dial, DisableKeepAlives: true}}
	url := "http://" + w.site("app").Destination
	var mu sync.Mutex
	request := func() {
		began := time.Now()
		response, err := client.Get(url)
		if err != nil {
			w.t.Errorf("request during a backup: %v", err)
			return
		}
		defer response.Body.Close()
		if page, err := io.ReadAll(response.Body); string(page) != "1" {
			w.t.Errorf("page during a backup = %q, %v; want 1", page, err)
		}

		mu.Lock()
		defer mu.Unlock()
		durations = append(durations, time.Since(began))
	}

	ctx, cancel := context.WithCancel(w.t.Context())
	var requests sync.WaitGroup
	w.t.Cleanup(requests.Wait)
	requests.Go(func() {
		for more := true; more; more = retry.Sleep(ctx, 50*time.Millisecond) {
			requests.Go(request)
		}
	})
	f()
	cancel()
	requests.Wait()
	return durations
}

// beginUnreadBackup returns once a backup has begun to write to a pipe.
func (w *sitesWorld) beginUnreadBackup() (*process, io.Reader) {
	r, stdout, err := os.Pipe()
	testkit.Check(w.t, err)
	w.t.Cleanup(func() { r.Close() })
	cmd := program(w.t, w.backingUp("-")...)
	cmd.Stdout = stdout
	p := startCommand(w.t, cmd)
	stdout.Close()

	archive := bufio.NewReader(r)
	if _, err := archive.Peek(1); err != nil {
		w.t.Fatalf("backup wrote nothing: %v: %s", waitOrKill(cmd), p.log())
	}
	return p, archive
}

func tarAccepts(archive io.Reader) bool {
	tar := exec.Command("tar", "-tf", "-")
	tar.Stdin = archive
	return tar.Run() == nil
}

// awaitNoTemporaryCopy waits until the process has no deleted file open in a service's directory.
func (w *sitesWorld) awaitNoTemporaryCopy(dir string) {
	testkit.Until(w.t, "the temporary copy to be freed", func() bool {
		open, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", w.process.cmd.Process.Pid))
		return !slices.ContainsFunc(open, func(fd string) bool {
			path, _ := os.Readlink(fd)
			return filepath.Dir(path) == dir && strings.HasSuffix(path, "(deleted)")
		})
	})
}

func TestPluginBackupUnderRequests(t *testing.T) {
	skipDeployments(t)
	w, dir := startNotes(t)
	fillData(t, dir, 1, 100e6)
	testkit.Check(t, os.Symlink(w.dir, dir+"/data/keys"))
	revisions := do(t, "apply", "--list", "--dir", w.dir)
	file := filepath.Join(t.TempDir(), "notes.tar")

	user, terminal := openTerminal(t)
	var shown logtest.Buffer
	go io.Copy(&shown, user)
	cmd := program(t, w.backingUp(file)...)
	cmd.Stderr = terminal
	w.underRequests(func() { testkit.Check(t, cmd.Run()) })
	testkit.Until(t, "the warning of the link", func() bool { return strings.Contains(shown.String(), "but not its target") })
	wantInOutput(t, shown.String(), "\rWriting the archive: ")

	if info := testkit.Must(os.Stat(file)); info.Mode() != 0o600 || info.Size() < 100e6 {
		t.Errorf("archive has the mode %v and %d bytes, want 0600 and 100 MB", info.Mode(), info.Size())
	}
	if names := string(testkit.Must(exec.Command("tar", "-tf", file).Output())); strings.Contains(names, "keys/") {
		t.Errorf("archive has Onelease's files:\n%s", names)
	}
	if got := do(t, "apply", "--list", "--dir", w.dir); got != revisions {
		t.Errorf("revisions after a backup = %s, want %s", got, revisions)
	}

	fails(t, exitFailed, []string{"already exists"}, "", w.backingUp(file)...)
	cmd = program(t, w.backingUp("-")...)
	cmd.Stdout = terminal
	if got := code(t, cmd.Run()); got != exitUsage {
		t.Errorf("exit code of a backup to a terminal = %d, want %d", got, exitUsage)
	}
}

// TestPluginBackupSparesKeptCopies writes an archive to Onelease's small disk, while the data is on a volume.
func TestPluginBackupSparesKeptCopies(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	testkit.Check(t, os.MkdirAll(w.dir, 0o700))
	if err := syscall.Mount("test", w.dir, "tmpfs", 0, "size=100m,mode=700"); err != nil {
		t.Skip("needs root:", err)
	}
	defer syscall.Unmount(w.dir, syscall.MNT_DETACH)

	dir, volume := filepath.Join(w.dir, "sites/app/services/notes"), t.TempDir()
	fillData(t, volume, 1, 50e6)
	kept := dir + "/data.before-release-20270104T091500.000Z"
	testkit.Check(t, os.MkdirAll(dir, 0o700))
	testkit.Check(t, os.Symlink(volume+"/data", dir+"/data"))
	w.follow(w.notesSite(scriptPlugin(t, "notes", writesNote), ""))
	awaitStatus(t, w.dir, "up is ready")
	testkit.WriteFile(t, kept+"/db", strings.Repeat("x", 10e6), 0o600)

	file := filepath.Join(w.dir, "notes.tar")
	fails(t, exitFailed, []string{"nearly full"}, "", w.backingUp(file)...)
	if _, err := os.Stat(kept + "/db"); err != nil {
		t.Errorf("kept copy after the backup: %v", err)
	}
	if _, err := os.Stat(file); err == nil {
		t.Errorf("%s exists, want no part of an archive", file)
	}
	do(t, w.backingUp(filepath.Join(volume, "notes.tar"))...)
}

func TestPluginBackupWithASlowReader(t *testing.T) {
	skipDeployments(t)
	w, dir := startNotes(t)
	fillData(t, dir, 400, 10_000)

	slow, whole := w.beginUnreadBackup()
	w.awaitPage("app", "", "1")
	for _, signal := range []os.Signal{os.Interrupt, os.Kill} {
		p, archive := w.beginUnreadBackup()
		testkit.Check(t, p.cmd.Process.Signal(signal))
		if waitOrKill(p.cmd) == nil || tarAccepts(archive) {
			t.Errorf("backup looks complete after the signal %v", signal)
		}
	}
	do(t, w.applying(w.notesSite(converting(t, 2, ""), ""))...)
	if !tarAccepts(whole) || waitOrKill(slow.cmd) != nil || slow.log() != "" {
		t.Errorf("backup that was read after a release has failed: %s", slow.log())
	}
	w.awaitNoTemporaryCopy(dir)

	entries := testkit.Must(filepath.Glob(dir + "/data*"))
	p, archive := w.beginUnreadBackup()
	w.process.stop()
	if tarAccepts(archive) || waitOrKill(p.cmd) == nil {
		t.Error("backup looks complete after a stop of Onelease")
	}
	wantInOutput(t, p.log(), "the archive is incomplete")
	if got := testkit.Must(filepath.Glob(dir + "/data*")); !slices.Equal(got, entries) {
		t.Errorf("entries after a cut backup = %q, want %q", got, entries)
	}
}

// TestPluginBackupDuringItsPause has a plugin that does not start while the file gate exists.
func TestPluginBackupDuringItsPause(t *testing.T) {
	skipDeployments(t)
	w, dir := startNotes(t)
	gated := func(version int) []string {
		return w.applying(w.notesSite(converting(t, version, "while [ -e gate ]; do sleep 0.1; done; ! rm fail || exit 1"), ""))
	}
	pause := func(reason string, args []string) *process {
		testkit.WriteFile(t, dir+"/data/gate", "", 0o600)
		p := start(t, args...)
		awaitStatus(t, w.dir, reason)
		return p
	}
	resume := func() { testkit.Check(t, os.Remove(dir+"/data/gate")) }
	out := t.TempDir()

	release := pause("the new version is starting", gated(2))
	fails(t, exitFailed, []string{"a deployment or a reload is in progress"}, "", w.backingUp(out+"/refused")...)
	resume()
	testkit.Check(t, waitOrKill(release.cmd))

	killed := pause("paused for a backup", w.backingUp(out+"/killed"))
	fails(t, exitFailed, []string{"another backup"}, "", w.backingUp(out+"/second")...)
	killed.kill()
	resume()
	w.awaitPage("app", "", "12")
	w.awaitNoTemporaryCopy(dir)
	if left := testkit.Must(os.ReadDir(out)); len(left) > 0 {
		t.Errorf("files after failed backups = %v, want none", left)
	}

	backup := pause("paused for a backup", w.backingUp(out+"/whole"))
	release = start(t, gated(3)...)
	awaitStatus(t, w.dir, "revision 3")
	resume()
	testkit.Check(t, waitOrKill(backup.cmd))
	testkit.Check(t, waitOrKill(release.cmd))
	if page := string(testkit.Must(exec.Command("tar", "-xOf", out+"/whole", "./index.html").Output())); page != "12" {
		t.Errorf("page in the archive = %q, want that from before the release", page)
	}

	testkit.WriteFile(t, dir+"/data/fail", "", 0o600)
	wantInOutput(t, try(t, "", w.backingUp(out+"/last")...).stderr, "Warning: the plugin does not serve again yet")
	w.awaitPage("app", "", "123")

	backup = pause("paused for a backup", w.backingUp(out+"/stopped"))
	w.process.stop()
	if waitOrKill(backup.cmd) == nil {
		t.Error("backup succeeded during a stop of Onelease")
	}
}

func TestPluginBackupRefusals(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	overwritten := scriptPlugin(t, "notes", writesNote)
	site := func(name, program, keys string) string {
		return strings.Replace(w.notesSite(program, keys), "'app'", "'"+name+"'", 1)
	}
	w.follow(site("app", overwritten, "") +
		"[[site]]\nname = 'plain'\nservice = [{ builtin = 'echo' }]\n" +
		site("cache", scriptPlugin(t, "notes", writesNote), "unmanaged-data = true") +
		site("empty", scriptPlugin(t, "notes", ""), ""))
	awaitStatus(t, w.dir, "up is ready")
	testkit.Check(t, os.WriteFile(overwritten, nil, 0o755))

	for name, reason := range map[string]string{
		"notes":       "write SITE/SERVICE",
		"other/notes": "no such site",
		"app/other":   `no service "other"`,
		"echo":        "no managed data",
		"cache/notes": "unmanaged-data",
		"empty/notes": "has no data",
		"app/notes":   "could not start again",
	} {
		fails(t, exitFailed, []string{reason}, "", "plugin", "backup", name, "-", "--dir", w.dir)
	}

	// Only its stop shows that a plugin without files has no data.
	stops := regexp.MustCompile(`stopping plugin.*`).FindAllString(w.process.log(), -1)
	if len(stops) != 1 || !strings.Contains(stops[0], "site=empty") {
		t.Errorf("stops for refused backups = %q, want only that of the site empty", stops)
	}
}

func TestPluginBackupHasWhatIsSavedAtTheStop(t *testing.T) {
	g := startGuestbook(t, false)
	file := filepath.Join(t.TempDir(), "notes.tar")
	acknowledged := g.count()
	do(t, g.backingUp(file)...)

	saved := strings.Fields(string(testkit.Must(exec.Command("tar", "-xOf", file, "./entries").Output())))
	if len(saved) < acknowledged {
		t.Errorf("saved entries = %q, want at least %d", saved, acknowledged)
	}
	g.expect("good", false)
}

func TestPluginBackupOfABackend(t *testing.T) {
	skipDeployments(t)
	d := newDeployment(t)
	d.join("backend", "web")
	dir := d.nodeDir("web")
	d.backend("--dir", dir, "--plugin", scriptPlugin(t, "notes", writesNote), "--set", `notes.root="/proc/self/cwd"`)
	d.wantPage("first")

	if archive := do(t, "plugin", "backup", "notes", "-", "--dir", dir); !strings.Contains(archive, "first") {
		t.Errorf("archive = %q, want the plugin's page in it", archive)
	}
	d.wantPage("first")
}

// TestSoakBackup measures the pause and the memory of backups: make bench-backup.
func TestSoakBackup(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") == "" {
		t.Skip("set ONELEASE_SOAK, or run make bench-backup")
	}
	for _, c := range []struct{ files, size int }{{1, 200}, {1, 100e6}, {1, 1e9}, {100_000, 200}} {
		t.Run(fmt.Sprint(c.files, "x", c.size), func(t *testing.T) {
			w, dir := startNotes(t)
			fillData(t, dir, c.files, c.size)
			m := &upMachine{sitesWorld: w}
			idle := m.memory("VmHWM")

			for range 3 {
				var command int64
				waits := w.underRequests(func() { command = w.peakOfBackup() })
				extra := m.memory("VmHWM") - idle
				load, _, _ := strings.Cut(string(testkit.Must(os.ReadFile("/proc/loadavg"))), " ")
				t.Logf("slowest of %d requests: %.1f s; the command took %d MB, and Onelease %d MB more than %d; load average %s",
					len(waits), slices.Max(waits).Seconds(), command, extra, idle, load)
				if max(command, extra) > 64 {
					t.Errorf("backup took %d MB, want at most 64", max(command, extra))
				}
			}
		})
	}
}

// peakOfBackup runs a backup, and returns the command's largest resident size in MB. The figure of wait4(2) would include
// the test's own.
func (w *sitesWorld) peakOfBackup() (peak int64) {
	file := filepath.Join(w.t.TempDir(), "notes.tar")
	defer os.Remove(file)
	p := start(w.t, w.backingUp(file)...)
	for ; ; time.Sleep(10 * time.Millisecond) {
		status := testkit.Must(os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid)))
		_, kib, isRunning := strings.Cut(string(status), "VmHWM:")
		if !isRunning {
			testkit.Check(w.t, p.cmd.Wait())
			return peak * 1024 / 1e6
		}
		testkit.Must(fmt.Sscan(kib, &peak))
	}
}
