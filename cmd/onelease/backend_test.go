package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestBackend checks that the site stays reachable while its plugin is upgraded, fails to reload
// and is killed, and that the backend then shuts down cleanly.
func TestBackend(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	d.join("backend", "worker")
	path, settings, worker := filepath.Join(d.dir, "site.plugin"), filepath.Join(d.dir, "site.toml"), d.nodeDir("worker")
	add := func(version string) {
		putProgram(t, sitePlugin(t, version), path)
	}
	reload := []string{"plugin", "reload", "site", "--dir", worker}
	testkit.WriteFile(t, settings, `root = "`+page(t, "one")+`"`, 0o644)
	add("1.0")
	b := d.backend("--dir", worker, "--plugin", "site="+path, "--settings", "site="+settings)
	d.wantPage("one")

	add("2.0")
	if _, version := d.plugin(worker); version != "1.0" {
		t.Errorf("plugin version before reload = %s, want 1.0", version)
	}
	if out := do(t, reload...); !strings.Contains(out, "version 2.0") || !strings.Contains(out, "taken over") {
		t.Errorf("reload printed %q, want a takeover by version 2.0", out)
	}
	d.wantPage("one")

	testkit.WriteFile(t, settings, `rooot = "/"`, 0o644)
	fails(t, exitFailed, []string{"the old process keeps serving", "rooot", "root"}, "", reload...)
	d.wantPage("one")
	testkit.WriteFile(t, settings, `root = "`+page(t, "two")+`"`, 0o644)
	b.cmd.Process.Signal(syscall.SIGHUP)
	b.awaitLog("reloaded")
	d.wantPage("two")

	pid, _ := d.plugin(worker)
	syscall.Kill(pid, syscall.SIGKILL)
	killedAt := time.Now()
	d.wantPage("two")
	t.Logf("fetched %v after kill -9 of the plugin", time.Since(killedAt))
	s := d.status(worker).Services[0]
	if s.Restarts != 1 || s.Reloads != 2 || s.LastExit == nil || s.Kind != "program" || s.Traffic.Streams < 5 {
		t.Errorf("service status = %+v, want a plugin with 1 restart, 2 reloads, a last exit and at least 5 streams", s)
	}
	text := try(t, "", "status", "--dir", worker).stdout
	for _, want := range []string{d.b32, "backend worker, weight 1", "member-1", "up", "site", "2.0", "site last exited"} {
		if !testkit.Mentions(text, want) {
			t.Errorf("status does not contain %q:\n%s", want, text)
		}
	}
	d.wantLookup()
	d.wantReady(worker)
	awaitCommand(t, 0, nil, "status", "--check", "--dir", d.nodeDir("b1")) // the plugin counts as healthy again
	d.wantDoctor("b1", "worker")
	fails(t, exitFailed, []string{`no service "sity"`, "see onelease status --all"}, "", "plugin", "reload", "sity", "--dir", worker)
	awaitCommand(t, 0, []string{"\nSERVICE ", "\nsite "}, "status", "--all", "--dir", worker)
	fails(t, exitFailed, []string{"another process uses the control socket"}, "", append(append([]string{"backend"}, d.frontends...), "--dir", worker, "--builtin", "echo")...)
	b.stop()
	if _, err := os.Stat(backendprocess.ControlPath(worker)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("stat of control socket after exit: %v, want ErrNotExist", err)
	}
	fails(t, exitFailed, []string{"backend is not running"}, "", reload...)
}

// TestBackendDrains checks that open streams continue after SIGTERM, until the drain limit or a
// second signal.
func TestBackendDrains(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	d.join("backend", "worker")
	program, worker := sitePlugin(t, "1.0"), d.nodeDir("worker")
	run := []string{"--dir", worker, "--plugin", "site=" + program, "--set", `site.root="` + page(t, "here") + `"`}
	b := d.backend(run...)
	large := d.startDownload("/large.bin")
	b.cmd.Process.Signal(syscall.SIGTERM)
	testkit.Until(t, "the backend is draining", func() bool { return d.status(worker).Draining })
	if n, err := large(); n != 8<<20 || err != nil {
		t.Errorf("download = %d bytes, %v; want 8 MiB", n, err)
	}
	if got := code(t, waitOrKill(b.cmd)); got != 0 {
		t.Errorf("exit code = %d, want 0; log:\n%s", got, b.log())
	}

	b = d.backend(append(run, "--drain-limit", "1s")...)
	_ = d.startDownload("/large.bin") // the rest is never read
	b.cmd.Process.Signal(syscall.SIGTERM)
	if got := code(t, waitOrKill(b.cmd)); got != exitFailed || !strings.Contains(b.log(), "exited with open streams, after 1s") {
		t.Errorf("exit code at the drain limit = %d, want a failure that reports open streams; log:\n%s", got, b.log())
	}

	b = d.backend(run...)
	_ = d.startDownload("/large.bin")
	pid, _ := d.plugin(worker)
	b.cmd.Process.Signal(syscall.SIGTERM)
	b.awaitLog("backend draining")
	b.cmd.Process.Signal(syscall.SIGTERM)
	if got := code(t, waitOrKill(b.cmd)); got != exitFailed || !strings.Contains(b.log(), "exited with open streams") {
		t.Errorf("exit code after the second signal = %d, want a failure that reports open streams; log:\n%s", got, b.log())
	}
	testkit.Until(t, "the plugin has exited", func() bool { return errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) })
}

// TestBackendAlone checks a backend that holds the Destination's keys itself and runs only built-in
// services.
func TestBackendAlone(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	control := filepath.Join(d.dir, "c")
	config := filepath.Join(d.dir, "backend.toml")
	testkit.WriteFile(t, config, `
keys = "`+d.keys+`"
control = "c"
[[service]]
builtin = "site"
settings = { root = "`+page(t, "alone")+`" }
[[service]]
builtin = "echo"
settings = { port = 7 }
`, 0o644)
	b := d.backend("--config", config, "--drain-limit", "1s")
	d.wantPage("alone")
	status := try(t, "", "status", "--admin", "unix:"+control).stdout
	if !testkit.Mentions(status, "echo") || strings.Count(status, "builtin") != 2 || testkit.Mentions(status, "weight") {
		t.Errorf("status:\n%s\nwant two built-in services and no weight", status)
	}
	fails(t, exitFailed, []string{"built-in", "restart"}, "", "plugin", "reload", "site", "--control", control)
	if info, err := os.Stat(control); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("control socket mode = %v, %v; want 0600", info.Mode(), err)
	}
	b.stop()
}

// TestBackendBadInput checks that errors name the mistake and suggest a fix.
func TestBackendBadInput(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	s := newSite(t)
	s.join("backend", "worker")
	config := filepath.Join(s.dir, "backend.toml")
	testkit.WriteFile(t, config, "drain_limit = \"5m\"\n", 0o644)
	for args, want := range map[string][]string{
		"--dir B1 F --builtin echo":                           {"directory of a balancer", "--role backend"},
		"--dir W F --builtin eco":                             {`"eco"`, "echo, proxy, sam, site"},
		"--dir W F --builtin site":                            {"root"},
		"--dir W F --builtin echo --set echo.prot=7":          {`"prot"`, `did you mean "port"`},
		"--dir W F --builtin echo --set echo.port=x":          {"echo", "quotes"},
		"--dir W F --builtin echo --set eco.port=7":           {"name of a service: echo"},
		"--dir W F --builtin echo --settings echo=/nowhere":   {"/nowhere"},
		"--dir W F --builtin echo --builtin echo":             {`two services are named "echo"`},
		"--dir W F --plugin /bin/nowhere":                     {"/bin/nowhere"},
		"--dir W F --plugin KEYS":                             {"cannot be executed", "chmod"},
		"--dir W F":                                           {"no service", "--builtin"},
		"--keys KEYS --builtin echo":                          {"no frontend", "--frontend"},
		"--dir W --frontend a --builtin echo":                 {`--frontend "a"`, "NAME=HOST:PORT"},
		"--dir W --frontend a=b --builtin echo":               {`"b"`, "host:port"},
		"--dir W F --builtin echo --weight 0":                 {"--weight 0", "1 to 65535"},
		"--dir W F --builtin echo --name x":                   {"--name cannot be combined with --dir"},
		"--keys KEYS F --builtin echo --weight 2":             {"--name"},
		"--keys KEYS --dir W F --builtin echo":                {"either --dir", "--keys"},
		"--keys KEYS --frontend a=192.0.2.1:7 --builtin echo": {"unencrypted", "cluster"},
		"--config C":        {"line 1", `did you mean "drain-limit"`},
		"--config /nowhere": {"/nowhere"},
	} {
		args = strings.NewReplacer("B1", s.nodeDir("b1"), "W", s.nodeDir("worker"), "KEYS", s.keys, "C", config, " F", " --frontend a=127.0.0.1:1").Replace(args)
		r := try(t, "", append([]string{"backend"}, strings.Fields(args)...)...)
		if r.code == 0 || r.stdout != "" || strings.Count(r.stderr, "\n") != 1 {
			t.Errorf("%s: exit code %d, stdout %q, stderr %q; want a failure with one line on stderr only", args, r.code, r.stdout, r.stderr)
		}
		for _, w := range want {
			if !strings.Contains(r.stderr, w) {
				t.Errorf("%s: stderr %q does not contain %q", args, r.stderr, w)
			}
		}
	}
}

// TestBackendsShare checks that when one of two backends shuts down, its open streams continue and
// the other backend serves its visitor's next request.
func TestBackendsShare(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	other := map[string]string{"one": "two", "two": "one"}
	backends := map[string]*process{}
	for name := range other {
		d.join("backend", name)
		backends[name] = d.backend("--dir", d.nodeDir(name), "--builtin", "site", "--set", `site.root="`+page(t, name)+`"`)
	}
	for name := range other {
		testkit.Until(t, name+" is attached", func() bool { return d.status(d.nodeDir(name)).Weight == 1 })
	}
	served, err := d.get("/")
	if other[served] == "" {
		t.Fatalf("page = %q, %v; want the page of either backend", served, err)
	}
	large := d.startDownload("/large.bin")
	b := backends[served]
	b.cmd.Process.Signal(syscall.SIGTERM)
	testkit.Until(t, "the backend is draining with weight 0", func() bool { s := d.status(d.nodeDir(served)); return s.Draining && s.Weight == 0 })
	testkit.Until(t, "the other backend serves the page", func() bool {
		got, err := d.get("/")
		return err == nil && got == other[served]
	})
	if n, err := large(); n != 8<<20 || err != nil {
		t.Errorf("download = %d bytes, %v; want 8 MiB", n, err)
	}
	if got := code(t, waitOrKill(b.cmd)); got != 0 {
		t.Errorf("exit code = %d, want 0; log:\n%s", got, b.log())
	}
	backends[other[served]].stop()
}

// TestBackendReloadsItsFile checks that SIGHUP applies the configuration file atomically: an
// invalid setting, or one that cannot be reloaded, leaves the site unchanged.
func TestBackendReloadsItsFile(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	file := filepath.Join(d.dir, "backend.toml")
	program := sitePlugin(t, "1.0")
	one, two := readOnlyPage(t, "one"), readOnlyPage(t, "two")
	text := func(root, otherRoot, more string) string {
		return "keys = \"" + d.keys + "\"\ncontrol = \"c\"\n" + more +
			"[[service]]\nname = \"site\"\npath = \"" + program + "\"\nsettings = { root = \"" + root + "\" }\n" +
			"[[service]]\nname = \"other\"\npath = \"" + program + "\"\nsettings = { port = 81, root = \"" + otherRoot + "\" }\n"
	}
	testkit.WriteFile(t, file, text(one, one, ""), 0o644)
	b := d.backend("--config", file)
	testkit.Until(t, "both plugins serve", func() bool { got, err := d.get("/"); return err == nil && got == "one" })
	reloads := func() int { return strings.Count(b.log(), "changed plugins") }
	reload := func(text, wantLog string) {
		t.Helper()
		before := reloads()
		testkit.WriteFile(t, file, text, 0o644)
		b.cmd.Process.Signal(syscall.SIGHUP)
		testkit.Until(t, "the reload is logged", func() bool { return reloads() > before })
		log := b.log()
		if last := log[strings.LastIndex(log, "changed plugins"):]; !strings.Contains(last, wantLog) {
			t.Errorf("reload log does not contain %q:\n%s", wantLog, last)
		}
	}
	reload(text(two, one, "weigth = 1\n"), `line 3: unknown key \"weigth\": did you mean \"weight\"?`)
	reload(text(two, one, "drain-limit = \"1s\"\n"), "drain-limit: nothing was changed")
	d.wantPage("one")
	// The second plugin rejects its settings after the first has been replaced.
	reload(text(two, "/nowhere", ""), "/nowhere")
	d.wantPage("one")
	if strings.Contains(b.log(), "plugins reloaded") {
		t.Errorf("a failed reload was logged as successful:\n%s", b.log())
	}
	reload(text(two, two, ""), "plugins reloaded")
	d.wantPage("two")
	reload(strings.Replace(text(two, two, ""), `"other"`, `"another"`, 1), "plugins reloaded")
	d.wantPage("two")
	b.stop()
}
