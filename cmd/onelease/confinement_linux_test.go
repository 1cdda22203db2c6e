package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestPluginSavesItsFile follows each remedy of the refusal of a file beside a secret.
func TestPluginSavesItsFile(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	beside, apart := filepath.Join(filepath.Dir(w.dir), "count"), filepath.Join(t.TempDir(), "count")
	program := scriptPlugin(t, "notes", `{
		touch "$FILE.new" && mv -f "$FILE.new" "$FILE" && printf saved || printf lost
		cat ../../../destination.dat >/dev/null && printf ' exposed' || printf ' hidden'
	} >index.html 2>/dev/null`)
	w.follow("")
	awaitStatus(t, w.dir, "no site to serve yet")

	applying := func(file, keys string) []string {
		keys += fmt.Sprintf("\nunmanaged-data = true\nenv = { FILE = %q, TOKEN = 'hunter2' }", file)
		return w.applying(w.notesSite(program, keys))
	}
	for _, keys := range []string{"", "unconfined = false"} {
		refusal := try(t, "", applying(beside, keys)...)
		wantInOutput(t, refusal.stderr, "cannot save "+beside, "a directory of its own", "chmod a-w", "unconfined = true")
		if refusal.code == 0 || strings.Contains(refusal.stdout, "Replace ") || strings.Contains(refusal.stderr, "hunter2") {
			t.Errorf("apply = %+v, want a refusal before any plan, without a variable's value", refusal)
		}
	}

	deploy := func(file, keys, page string) {
		t.Helper()
		plan := do(t, applying(file, keys)...)
		w.awaitPage("app", "", page)
		if text := plan + do(t, "status", "--dir", w.dir, "--json") + w.process.log(); strings.Contains(text, "hunter2") {
			t.Errorf("the plan, the status or the log has a variable's value:\n%s", text)
		}
	}
	deploy(beside, "unconfined = true", "saved exposed")
	testkit.Check(t, os.Chmod(beside, 0o444))
	deploy(beside, "", "lost hidden")
	deploy(apart, "", "saved hidden")
}

// checkConfig returns the output of "config check" for a role's file in dir, whose plugin has further keys.
func checkConfig(t *testing.T, dir, role, keys string) string {
	routers := map[string]string{"up": "router = [{ name = 'a', address = '127.0.0.1:7654' }]"}
	text := fmt.Sprintf("dir = 'state'\n%s\n[[service]]\npath = '/bin/true'\n%s\n", routers[role], keys)
	output, _ := program(t, "config", "check", testkit.WriteFile(t, filepath.Join(dir, role+".toml"), text, 0o600)).Output()
	return string(output)
}

func TestConfigCheckRefusesAnUnsavableFile(t *testing.T) {
	switches.SkipUnlessConfines(t)
	t.Parallel()
	for _, role := range []string{"up", "backend"} {
		dir := t.TempDir()
		motd := testkit.WriteFile(t, filepath.Join(dir, "motd.txt"), "", 0o644)
		env := fmt.Sprintf("env = { MOTD = %q }\n", motd)
		wantInOutput(t, checkConfig(t, dir, role, env), "cannot save "+motd)
		wantInOutput(t, checkConfig(t, dir, role, env+"unconfined = true"), ": ok")

		testkit.Check(t, os.Chmod(motd, 0o444))
		wantInOutput(t, checkConfig(t, dir, role, env), ": ok")

		if os.Geteuid() == 0 { // as with the package, whose user cannot write root's file
			testkit.Check(t, errors.Join(os.Chmod(motd, 0o644), os.Mkdir(dir+"/state", 0o700), os.Chown(dir+"/state", 65534, 65534)))
			wantInOutput(t, checkConfig(t, dir, role, env), ": ok")
		}
	}
}

const lacksLandlock = "this kernel lacks Landlock"

func TestConfigCheckWithoutLandlock(t *testing.T) {
	t.Parallel()
	hideLandlock(t)
	for _, role := range []string{"up", "backend"} {
		wantInOutput(t, checkConfig(t, t.TempDir(), role, ""), lacksLandlock, "add unconfined = true to its service")
		wantInOutput(t, checkConfig(t, t.TempDir(), role, "unconfined = true"), ": ok")
	}
}

// TestRevisionWithoutLandlock has a single machine that was upgraded without the consent that its plugin now needs.
func TestRevisionWithoutLandlock(t *testing.T) {
	skipDeployments(t)
	w, program := sitesOnStockRouters(t), scriptPlugin(t, "notes", writesNote)
	w.storeOldRevision(w.notesSite(program, ""), program)
	hideLandlock(t)
	w.follow("")
	awaitStatus(t, w.dir, lacksLandlock)

	ownFile := testkit.TempFile(t, "up.toml", fmt.Sprintf("dir = %q\nfollow-revisions = true\n%s", w.dir, w.tables), 0o644)
	wantInOutput(t, try(t, "", "config", "check", ownFile).stdout, "site app: service notes", lacksLandlock)
	refusal := try(t, "", w.applying(w.notesSite(program, "allow-network = true"))...)
	if !strings.Contains(refusal.stderr, lacksLandlock) || strings.Contains(refusal.stdout, "Replace ") {
		t.Errorf("apply = %+v, want a refusal before any plan", refusal)
	}

	do(t, w.applying(w.notesSite(program, "unconfined = true"))...)
	w.awaitPage("app", "", "first")
}

func TestSimnetWithoutLandlock(t *testing.T) {
	skipDeployments(t)
	args := []string{"--plugin", scriptPlugin(t, "notes", writesNote), "--settings", cwdSettings(t), "--http-proxy", testkit.ReserveAddr(t)}
	hideLandlock(t)
	simnet := startSimnet(t, append([]string{"simnet"}, args...)...)
	wantInOutput(t, simnet.log(), "The plugin runs unconfined, since "+lacksLandlock)
	simnet.stop()
}

// TestPluginGetsNoKeysFromASocket gives the plugin second names of the sockets. It can then connect even with
// Landlock's version 9, as it can with all earlier ones.
func TestPluginGetsNoKeysFromASocket(t *testing.T) {
	skipDeployments(t)
	w, open := sitesOnOneleaseRouters(t), t.TempDir()
	requests := [][3]string{
		{"control.sock", "GET /backup", "403"}, {"control.sock", "GET /services", "403"}, {"control.sock", "GET /survey", "403"},
		{"control.sock", "POST /revisions/start", "403"}, {"control.sock", "POST /clients", "403"}, {"control.sock", "POST /reload", "403"},
		{"control.sock", "POST /rollback/notes", "403"}, {"commands.sock", "POST /pass", "403"}, {"commands.sock", "POST /unlock", "403"},
		{"control.sock", "GET /status.json", "403"}, {"control.sock", "GET /site", "403"}, {"control.sock", "POST /visitors", "403"},
		{"control.sock", "GET /livez", "200"}, {"admin.sock", "GET /backup", "404"},
	}
	var script, want string
	for _, r := range requests {
		method, path, _ := strings.Cut(r[1], " ")
		script += fmt.Sprintf("curl -s -o /dev/null -w '%%{http_code} ' -A Go-http-client/1.1 --unix-socket %s/%s -X %s http://localhost%s\n", open, r[0], method, path)
		want += r[2] + " "
	}
	testkit.Check(t, os.Mkdir(w.dir, 0o700))
	w.follow(siteTable("blog", page(t, "blog")), "--cluster", testkit.ReserveAddr(t), "--name", "east", "--admin", "unix:"+w.dir+"/admin.sock")
	awaitStatus(t, w.dir, "up is ready")
	testkit.Check(t, filepath.WalkDir(w.dir, func(path string, entry os.DirEntry, err error) error {
		if err == nil && entry.Type() == os.ModeSocket {
			return os.Link(path, filepath.Join(open, entry.Name()))
		}
		return nil // files come and go
	}))

	do(t, w.applying(w.notesSite(scriptPlugin(t, "notes", "{\n"+script+"} >index.html"), ""))...)
	w.awaitPage("app", "", strings.TrimSpace(want))

	socket := w.dir + "/control.sock"
	curl := func(args ...string) error {
		return exec.Command("curl", append(args, "--fail", "--noproxy", "*", "--unix-socket", socket, "http://localhost/services")...).Run()
	}
	if without, with := curl(), curl("-H", "@"+socket+".cookie"); without == nil || with != nil {
		t.Errorf("curl without the cookie = %v, and with it = %v; want only the first to fail", without, with)
	}
}
