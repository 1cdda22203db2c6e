package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// failingPlugin returns a version of the site plugin that starts, and dies two seconds later once the
// returned function has been called.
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
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	d.join("backend", "worker")
	path, worker := filepath.Join(d.dir, "site.plugin"), d.nodeDir("worker")
	settings := testkit.WriteFile(t, filepath.Join(d.dir, "site.toml"), `root = "`+readOnlyPage(t, "one")+`"`, 0o644)
	putProgram(t, sitePlugin(t, "1.0"), path)
	b := d.backend("--dir", worker, "--plugin", "site="+path, "--settings", "site="+settings)
	d.wantPage("one")

	markStoppedEmpty(t, worker, "site")
	bad, arm := failingPlugin(t, "2.0")
	putProgram(t, bad, path)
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

// TestReloadCluster checks that a reload across a cluster stops at the backend whose version fails, and
// reaches all once that is fixed.
func TestReloadCluster(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	settings := testkit.WriteFile(t, filepath.Join(d.dir, "site.toml"), `root = "`+page(t, "one")+`"`, 0o644)
	pathOn := func(backend string) string { return filepath.Join(d.dir, backend+".plugin") }
	add := func(backend, program string) {
		putProgram(t, program, pathOn(backend))
	}
	backends, next := []string{"k1", "k2", "k3"}, sitePlugin(t, "2.0")
	first := sitePlugin(t, "1.0")
	for _, name := range backends {
		d.join("backend", name)
		add(name, first)
		d.backend("--dir", d.nodeDir(name), "--plugin", "site="+pathOn(name), "--settings", "site="+settings).awaitLog("plugin ready")
		add(name, next)
	}
	wantVersions := func(want ...string) {
		t.Helper()
		for i, name := range backends {
			if _, got := d.plugin(d.nodeDir(name)); got != want[i] {
				t.Errorf("version on %s = %s, want %s", name, got, want[i])
			}
		}
		d.wantPage("one")
	}
	reload := func(name, dir string) []string {
		return []string{"plugin", "reload", name, "--cluster", "--dir", d.nodeDir(dir)}
	}
	testkit.Until(t, "the leader lists all backends", func() bool {
		r := try(t, "", reload("other", "b1")...)
		return strings.Count(r.stdout, "has no service other") == len(backends) && r.code == exitFailed
	})

	bad, arm := failingPlugin(t, "2.0")
	add("k2", bad)
	arm()
	if r := try(t, "", reload("site", "b1")...); r.code != exitFailed || !strings.Contains(r.stderr, "stopped at backend k2, with 1 backend left") {
		t.Errorf("reload with a bad version on k2 = %+v, want it to stop there", r)
	}
	wantVersions("2.0", "1.0", "1.0")

	add("k3", first)
	if out := do(t, "plugin", "rollback", "site", "--cluster", "--dir", d.nodeDir("b1")); !strings.Contains(out, "k3: skipped") {
		t.Errorf("rollback printed %q, want it to skip the backend without the release", out)
	}
	wantVersions("1.0", "1.0", "1.0")
	add("k3", next)

	if r := try(t, "", reload("site", "k1")...); r.code == 0 {
		t.Errorf("reload with a backend's certificate = %+v, want a failure", r)
	}
	fails(t, exitFailed, []string{`does not serve Destination "blog"`}, "", reload("blog/site", "b1")...)

	add("k2", next)
	if out := do(t, reload("main/site", "b1")...); !strings.Contains(out, "Reloaded site on 3 backends.") || strings.Contains(out, "differ") {
		t.Errorf("reload printed %q, want 3 backends with the same program", out)
	}
	wantVersions("2.0", "2.0", "2.0")
	do(t, "plugin", "rollback", "site", "--dir", d.nodeDir("k2"))
	wantVersions("2.0", "1.0", "2.0")
}

// TestHangupRefusesFailingPrograms checks that SIGHUP refuses a program that fails, whether it replaces a
// service's path or is a new service.
func TestHangupRefusesFailingPrograms(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	d.join("backend", "worker")
	root, file, worker := page(t, "one"), filepath.Join(d.dir, "backend.toml"), d.nodeDir("worker")
	service := func(name, program string, port int) string {
		return fmt.Sprintf("[[service]]\nname = %q\npath = %q\nsettings = { root = %q, port = %d }\n", name, program, root, port)
	}
	good := service("site", sitePlugin(t, "1.0"), 80)
	b := d.backend("--dir", worker, "--config", testkit.WriteFile(t, file, good, 0o644))
	d.wantPage("one")
	bad, arm := failingPlugin(t, "2.0")
	arm()
	for i, text := range []string{service("site", bad, 80), good + service("more", bad, 81)} {
		testkit.WriteFile(t, file, text, 0o644)
		b.cmd.Process.Signal(syscall.SIGHUP)
		testkit.Until(t, "the reload is refused", func() bool { return strings.Count(b.log(), "not reloaded") > i })
		if _, version := d.plugin(worker); version != "1.0" {
			t.Errorf("reload %d: version = %s, want 1.0", i, version)
		}
		d.wantPage("one")
	}
	testkit.WriteFile(t, file, service("site", sitePlugin(t, "3.0"), 80), 0o644)
	b.cmd.Process.Signal(syscall.SIGHUP)
	b.awaitLog("plugins reloaded")
	if _, version := d.plugin(worker); version != "3.0" {
		t.Errorf("version after the path has changed = %s, want 3.0", version)
	}
}
