package plugin

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/tempdir"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/cleanertest"
)

func TestCleanerLeavesPluginAlone(t *testing.T) {
	t.Parallel()
	tmp := testkit.SocketDir(t)
	r := start(t, Config{Path: smallProgram(t, "serial"), TempDir: tmp}, watchOften)
	r.node.await(t, webPort).Close()
	pid := r.untilRunning()

	cleanertest.Clean(t, tmp)
	time.Sleep(20 * r.sup.timing.view)
	for _, socket := range []string{"*/data", "*/plugin-dir*/plugin*"} {
		if got := testkit.Must(filepath.Glob(filepath.Join(tmp, socket))); len(got) != 1 {
			t.Errorf("matches of %s after the cleaning = %q, want one", socket, got)
		}
	}
	if page := r.get("/"); page != "ok" || r.pid() != pid {
		t.Errorf("page = %q from process %d, want ok from process %d", page, r.pid(), pid)
	}
}

// TestVanishedSocketsAreReplaced has no visitor until the repair, like a standby.
func TestVanishedSocketsAreReplaced(t *testing.T) {
	t.Parallel()
	for name, pattern := range map[string]string{"socket": "*/data", "directory": "*", "TempDir": "."} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, _ := besideKey(t, "serial")
			c.TempDir = testkit.SocketDir(t)
			r := start(t, c, watchOften)
			r.node.await(t, webPort).Close()
			testkit.Until(t, "the first stream has ended", func() bool { return r.finalStats().Streams == 1 })
			pid := r.untilRunning()

			moveAway(t, testkit.Must(filepath.Glob(filepath.Join(c.TempDir, pattern)))[0])
			r.untilReplaced(pid)
			if page, restarts := r.get("/"), r.sup.Stats().Restarts; page != "ok" || restarts != 0 {
				t.Errorf("page = %q after %d failures, want ok after none", page, restarts)
			}
		})
	}
}

// moveAway makes a path vanish in one step, so that it does not overlap with the repair.
func moveAway(t testing.TB, path string) {
	testkit.Check(t, os.Rename(path, filepath.Join(testkit.SocketDir(t), "gone")))
}

func (r *rig) untilReplaced(pid int) {
	r.t.Helper()
	testkit.Until(r.t, "another process runs", func() bool {
		current := r.pid()
		return current != 0 && current != pid
	})
}

// TestVanishedTMPDIRIsReplaced is not parallel, since a secret that another test registers would restart its plugin.
func TestVanishedTMPDIRIsReplaced(t *testing.T) {
	key := testkit.Must(os.CreateTemp("/tmp", "onelease-key-")) // it freezes /tmp
	defer os.Remove(key.Name())
	defer key.Close()
	c := Config{Path: smallProgram(t, "serial"), Dir: testkit.SocketDir(t), Hidden: func() []string { return []string{key.Name()} }}
	r := start(t, c, watchOften)
	stream := r.node.await(t, webPort)
	defer stream.Close()
	pid := r.untilRunning()
	dirs := func() []string { return testkit.Must(filepath.Glob(filepath.Join(c.Dir, tempPrefix+"*"))) }

	testkit.Until(t, "the stream is open", func() bool { return r.sup.Stats().StreamsOpen == 1 })
	moveAway(t, dirs()[0])
	time.Sleep(20 * r.sup.timing.view)
	if r.pid() != pid {
		t.Error("the plugin was restarted while it had a stream")
	}

	stream.Close()
	r.untilReplaced(pid)
	pid = r.untilRunning()
	environment := string(testkit.Must(os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))))
	if got := dirs(); len(got) != 1 || !strings.Contains(environment, "TMPDIR="+got[0]) {
		t.Fatalf("temporary directories = %q, want one that is the new process's TMPDIR", got)
	}

	moveAway(t, dirs()[0])
	time.Sleep(20 * r.sup.timing.view)
	if r.pid() != pid {
		t.Error("the plugin was restarted twice within a minute")
	}
}

// cachingProgram returns a plugin that saves a file in each of its temporary directories, and lists them in $HOME/dirs.
func cachingProgram(t *testing.T) string {
	const script = `#!/bin/sh -e
for dir in "$TMPDIR" "${XDG_CACHE_HOME:-$HOME/.cache}" "$XDG_RUNTIME_DIR"; do
	mkdir -p "$dir/$$" && echo pixels >"$dir/$$/thumbnail"
	echo "$dir"
done >"$HOME/dirs"
chmod 500 "$TMPDIR/$$"
exec `
	syscall.ForkLock.RLock() // as in smallProgram
	defer syscall.ForkLock.RUnlock()
	return testkit.TempFile(t, "caching", script+program(t, "serial"), 0o700)
}

func (r *rig) tempDirs() []string {
	r.untilRunning()
	list := testkit.Must(os.ReadFile(filepath.Join(r.sup.cfg.Dir, "data", "dirs")))
	return strings.Split(strings.TrimSpace(string(list)), "\n")
}

func TestTemporaryDirectoriesAreNoData(t *testing.T) {
	t.Parallel()
	for name, dir := range map[string]string{"short": testkit.SocketDir(t), "long": filepath.Join(t.TempDir(), strings.Repeat("x", 80))} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := start(t, Config{Path: cachingProgram(t), Dir: dir}, fast)
			dirs := r.tempDirs()
			for _, path := range dirs {
				if mode := testkit.Must(os.Stat(path)).Mode(); mode.Perm() != 0o700 {
					t.Errorf("mode of %s = %v, want 0700", path, mode)
				}
			}
			if files := testkit.Files(filepath.Join(dir, "data")); len(files) != 1 || !hasRoomForSockets(dirs[0]) {
				t.Errorf("data = %q and TMPDIR = %s, want only the list, and room for sockets", files, dirs[0])
			}

			r.restart()
			for _, path := range dirs {
				testkit.Until(t, path+" is removed", func() bool { return tempdir.IsGone(path) })
			}
		})
	}
}

// TestEnvReplacesTemporaryDirectories follows the manual's advice for a plugin that keeps data in ~/.cache.
func TestEnvReplacesTemporaryDirectories(t *testing.T) {
	t.Parallel()
	c := Config{Path: cachingProgram(t), Dir: t.TempDir(), Env: []string{"XDG_CACHE_HOME="}}
	if got, want := start(t, c).tempDirs()[1], filepath.Join(c.Dir, "data", ".cache"); got != want {
		t.Errorf("cache directory = %s, want %s", got, want)
	}
}

func TestOnlyAbandonedDirectoriesAreRemoved(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	inUse := testkit.Must(tempdir.Make(dir, cachePrefix))
	defer inUse.Remove()
	isKept := map[string]bool{filepath.Base(inUse.Path()): true, cachePrefix + "mine": true, "tmp-1": true, cachePrefix + "1": false, tempPrefix + "2": false}
	for name := range isKept {
		testkit.WriteFile(t, filepath.Join(dir, name, "file"), "", 0o600)
	}

	start(t, Config{Path: smallProgram(t, "serial"), Dir: dir}).untilRunning()
	for name, want := range isKept {
		if got := !tempdir.IsGone(filepath.Join(dir, name, "file")); got != want {
			t.Errorf("%s is kept = %v, want %v", name, got, want)
		}
	}
}

func TestVanishedCopyOfProgramIsReplaced(t *testing.T) {
	t.Parallel()
	tmp := testkit.SocketDir(t)
	p := install(t, "good-1")
	r := start(t, Config{Path: p.path, TempDir: tmp}, fast)
	r.untilRunning()
	testkit.Check(t, os.Rename(testkit.WriteFile(t, p.path+".new", "#!/bin/sh\nexit 1\n", 0o700), p.path))
	if err := r.sup.Reload(t.Context()); err == nil {
		t.Fatal("Reload of a failing program succeeded")
	}

	cleanertest.Clean(t, tmp)
	copies := testkit.Must(filepath.Glob(filepath.Join(tmp, "*/program")))
	if len(copies) != 1 {
		t.Fatalf("copies of the program after the cleaning = %q, want one", copies)
	}

	testkit.Check(t, os.RemoveAll(filepath.Dir(copies[0])))
	r.restart()
	if v := r.version(); v != "1" {
		t.Errorf("version after a restart = %q, want 1", v)
	}
}
