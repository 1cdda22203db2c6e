package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
)

// failingPlugin returns a version of the site plugin that starts, and dies two seconds later once the
// returned function has been called. "plugin add" runs it too, and must find it working.
func failingPlugin(t *testing.T, version string) (path string, arm func()) {
	good, path, marker := sitePlugin(t, version), filepath.Join(t.TempDir(), "failing"), filepath.Join(t.TempDir(), "armed")
	syscall.ForkLock.RLock() // see try
	defer syscall.ForkLock.RUnlock()
	script := "#!/bin/sh\nif [ -e '" + marker + "' ]; then (/bin/sleep 2; kill -9 $$) & fi\nexec '" + good + "'\n"
	testkit.Check(t, os.WriteFile(path, []byte(script), 0o755))
	return path, func() { testkit.WriteFile(t, marker, "", 0o644) }
}

// TestReloadRollsBack checks that a version that fails after it has opened its port is refused, by
// the command and by SIGHUP, and is not used when the plugin restarts.
func TestReloadRollsBack(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	d := newDeployment(t)
	d.join("backend", "worker")
	plugins, worker := filepath.Join(d.dir, "plugins"), d.nodeDir("worker")
	settings := testkit.WriteFile(t, filepath.Join(d.dir, "site.toml"), `root = "`+page(t, "one")+`"`, 0o644)
	do(t, "plugin", "add", sitePlugin(t, "1.0"), "--settings", settings, "--plugins", plugins)
	b := d.backend("--dir", worker, "--plugins", plugins, "--run", "site")
	d.wantPage("one")

	bad, arm := failingPlugin(t, "2.0")
	do(t, "plugin", "add", bad, "--settings", settings, "--plugins", plugins)
	arm()
	fails(t, exitFailed, []string{"the old process keeps serving"}, "", "plugin", "reload", "site", "--dir", worker)
	d.wantPage("one")
	if out := try(t, "", "status", "--dir", worker).stdout; !strings.Contains(out, "[!] version site: the last reload was rolled back") {
		t.Errorf("status does not report the rollback:\n%s", out)
	}
	b.cmd.Process.Signal(syscall.SIGHUP)
	b.awaitLog("not reloaded")
	d.wantPage("one")

	old, _ := d.plugin(worker)
	testkit.Check(t, syscall.Kill(old, syscall.SIGKILL))
	var version string
	testkit.Until(t, "the plugin restarts", func() bool {
		var pid int
		pid, version = d.plugin(worker)
		return pid != 0 && pid != old
	})
	if version != "1.0" {
		t.Errorf("version after a restart = %s, want 1.0", version)
	}
	d.wantPage("one")
	b.stop()
}
