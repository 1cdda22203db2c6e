package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/lib/confine"
	"github.com/onelease/onelease/internal/testkit"
)

// TestPluginSavesItsFile follows each remedy of the warning about a file beside a secret.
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

	deploy := func(file, keys, page, warning string) {
		t.Helper()
		if !confine.Supported() {
			page, warning = "saved exposed", ""
		}
		keys += fmt.Sprintf("\nunmanaged-data = true\nenv = { FILE = %q, TOKEN = 'hunter2' }", file)
		plan := do(t, w.applying(w.notesSite(program, keys))...)
		w.awaitPage("app", "", page)
		status := awaitStatus(t, w.dir, "up is ready")
		for name, text := range map[string]string{"plan": plan, "status": status} {
			if warns := strings.Contains(text, "beside Onelease's secrets"); warns != (warning != "") || !strings.Contains(text, warning) {
				t.Errorf("%s for %q =\n%s\nwant the warning %q", name, keys, text, warning)
			}
		}
		if text := plan + do(t, "status", "--dir", w.dir, "--json") + w.process.log(); strings.Contains(text, "hunter2") {
			t.Errorf("the plan, the status or the log has a variable's value:\n%s", text)
		}
	}
	deploy(beside, "", "saved exposed", "runs unconfined")
	deploy(beside, "unconfined = false", "lost hidden", "cannot save "+beside)
	deploy(beside, "unconfined = true", "saved exposed", "")
	testkit.Check(t, os.Chmod(beside, 0o444))
	deploy(beside, "", "lost hidden", "")
	deploy(apart, "", "saved hidden", "")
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

	if confine.Supported() {
		do(t, w.applying(w.notesSite(scriptPlugin(t, "notes", "{\n"+script+"} >index.html"), ""))...)
		w.awaitPage("app", "", strings.TrimSpace(want))
	}
	socket := w.dir + "/control.sock"
	curl := func(args ...string) error {
		return exec.Command("curl", append(args, "--fail", "--noproxy", "*", "--unix-socket", socket, "http://localhost/services")...).Run()
	}
	if without, with := curl(), curl("-H", "@"+socket+".cookie"); without == nil || with != nil {
		t.Errorf("curl without the cookie = %v, and with it = %v; want only the first to fail", without, with)
	}
}
