package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// scriptPlugin returns a plugin that runs shell commands in its state directory, and then serves that.
func scriptPlugin(t *testing.T, name, commands string) string {
	script := fmt.Sprintf("#!/bin/sh\ncd \"$STATE_DIRECTORY\"\n%s\nexec %s\n", commands, sitePlugin(t, "1.0"))
	return testkit.TempFile(t, name, script, 0o755)
}

// notesSite returns the table of a site whose plugin serves its working directory. That is the state
// directory, which is another one while a new site is on trial.
func (w *sitesWorld) notesSite(program, keys string) string {
	return fmt.Sprintf("[[site]]\nname = 'app'\n[[site.service]]\npath = %q\nsettings = { root = '/proc/self/cwd' }\n%s\n", program, keys)
}

const writesNote = "[ -e index.html ] || printf first >index.html"

func TestPluginCannotReadSecrets(t *testing.T) {
	skipDeployments(t)
	w, keys := sitesOnStockRouters(t), filepath.Join(t.TempDir(), "other.dat")
	do(t, "key", "generate", keys)
	other := fmt.Sprintf("[[site]]\nname = 'other'\nkeys = %q\nservice = [{ builtin = 'echo' }]\n", keys)
	program := scriptPlugin(t, "notes", fmt.Sprintf(`for file in ../../../destination.dat %s /proc/$PPID/environ /etc/passwd; do
		cat $file >/dev/null 2>&1 && printf y || printf n
	done >index.html`, keys))

	w.follow(w.notesSite(program, "") + other)
	awaitStatus(t, w.dir, "up is ready")
	w.awaitPage("app", "", "nnny")

	do(t, w.applying(w.notesSite(program, "unconfined = true")+other)...)
	w.awaitPage("app", "", "yyyy")
}

// TestNewKeyFileIsHiddenFromTheStart checks that no plugin on trial needs a restart for that, which could fail the trial.
func TestNewKeyFileIsHiddenFromTheStart(t *testing.T) {
	skipDeployments(t)
	w, keys := sitesOnStockRouters(t), filepath.Join(t.TempDir(), "shop.dat")
	do(t, "key", "generate", keys)
	w.follow("[[site]]\nname = 'app'\nservice = [{ builtin = 'echo' }]\n")
	awaitStatus(t, w.dir, "up is ready")

	program := scriptPlugin(t, "notes", fmt.Sprintf("if cat %s >/dev/null; then exit 1; fi; %s", keys, writesNote))
	app := w.notesSite(program, "")
	do(t, w.applying(app+strings.Replace(app, "name = 'app'", fmt.Sprintf("name = 'shop'\nkeys = %q", keys), 1))...)
	w.awaitPage("app", "", "first")
	if strings.Contains(w.process.log(), "new view") {
		t.Error("a plugin was restarted for a new view of the file system")
	}
}

func TestApplyHidesNoData(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	first, renamed := scriptPlugin(t, "notes", writesNote), scriptPlugin(t, "notes-1.1", "")
	w.follow("")
	awaitStatus(t, w.dir, "no site to serve yet")
	do(t, w.applying(w.notesSite(first, ""))...)
	w.awaitPage("app", "", "first")

	static := siteTable("blog", page(t, "blog"))
	for _, definition := range []string{w.notesSite(renamed, ""), static} {
		failsAfterPlan(t, exitUsage, "--drop data", w.applying(definition))
	}
	broken := scriptPlugin(t, "notes", "mv index.html converted")
	failsAfterPlan(t, exitFailed, "does not serve pages", w.applying(w.notesSite(broken, "")))
	w.awaitPage("app", "", "first")
	do(t, w.applying(w.notesSite(renamed, "name = 'notes'"))...)
	w.awaitPage("app", "", "first")

	do(t, append(w.applying(strings.Replace(static, `"blog"`, `"app"`, 1)), "--drop", "data")...)
	awaitStatus(t, w.dir, "no service uses the data")
}

// TestLinkedDataIsNotLeftBehind gives a site its first plugin in each way that there is.
func TestLinkedDataIsNotLeftBehind(t *testing.T) {
	skipDeployments(t)
	const advice, withoutPlugin = `name = "program"`, "[[site]]\nname = 'app'\n[[site.service]]\nbuiltin = 'echo'\n"
	program := scriptPlugin(t, "notes", writesNote)
	startWithLinkedData := func(t *testing.T) *sitesWorld {
		w := sitesOnStockRouters(t)
		w.follow(withoutPlugin)
		awaitStatus(t, w.dir, "up is ready")
		testkit.WriteFile(t, filepath.Join(w.dir, "sites/app/services/program/data/index.html"), "linked", 0o600)
		return w
	}

	t.Run("kept", func(t *testing.T) {
		w := startWithLinkedData(t)
		own := string(testkit.Must(os.ReadFile(w.file)))
		testkit.WriteFile(t, w.file, strings.Replace(own, withoutPlugin, w.notesSite(program, ""), 1), 0o644)
		wantInOutput(t, try(t, "", "reload", "--dir", w.dir).stderr, advice)
		w.process.stop()
		fails(t, exitUsage, []string{advice}, "", "up", "--config", w.file, "--dir", w.dir)

		w.follow(w.notesSite(program, advice))
		awaitStatus(t, w.dir, "up is ready")
		w.awaitPage("app", "", "linked")
	})
	t.Run("dropped", func(t *testing.T) {
		w := startWithLinkedData(t)
		failsAfterPlan(t, exitUsage, "--drop data", w.applying(w.notesSite(program, "")))
		do(t, append(w.applying(w.notesSite(program, "")), "--drop", "data")...)
		w.awaitPage("app", "", "first")
	})
}

// TestSiteWaitsForVanishedData loses the data of a single machine's plugin during a restart, and while its site is removed.
func TestSiteWaitsForVanishedData(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	app := w.notesSite(scriptPlugin(t, "notes", writesNote), "")
	dir := filepath.Join(w.dir, "sites/app/services/notes")
	w.follow("")
	awaitStatus(t, w.dir, "no site to serve yet")
	do(t, w.applying(app)...)
	awaitStatus(t, w.dir, "up is ready")
	w.process.stop()

	testkit.Check(t, os.Rename(dir+"/data/index.html", dir+"/saved"))
	w.follow("")
	awaitStatus(t, w.dir, "the data has vanished from "+dir+"/data", "remove "+dir+"/has-data")
	testkit.WriteFile(t, dir+"/data/index.html", "saved", 0o600)
	w.awaitPage("app", "", "saved")

	blog := siteTable("blog", page(t, "blog"))
	do(t, append(w.applying(blog), "--drop", "data", "--drop", "sites")...)
	testkit.Until(t, "the plugin to stop", func() bool { return strings.Contains(w.process.log(), `"service stopped" site=app`) })
	testkit.Check(t, os.RemoveAll(dir+"/data"))
	failsAfterPlan(t, exitFailed, "remove "+dir+"/has-data", w.applying(blog+app))
	testkit.Check(t, os.Remove(dir+"/has-data"))
	do(t, w.applying(blog+app)...)
	awaitStatus(t, w.dir, "up is ready")
}

func TestKillDuringAMigrationLeavesTheData(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	program := scriptPlugin(t, "notes", writesNote)
	w.follow(w.notesSite(program, ""))
	awaitStatus(t, w.dir, "up is ready")
	w.awaitPage("app", "", "first")

	migrating := scriptPlugin(t, "notes", "mv index.html converted; exec sleep 600")
	go try(t, "", w.applying(w.notesSite(migrating, ""))...)
	data := filepath.Join(w.dir, "sites/app/services/notes/data")
	testkit.Until(t, "the data is converted", func() bool { _, err := os.Stat(data + "/converted"); return err == nil })
	w.process.kill()

	w.follow(w.notesSite(program, ""))
	awaitStatus(t, w.dir, "up is ready")
	if entries := testkit.Must(os.ReadDir(data)); len(entries) != 1 || entries[0].Name() != "index.html" {
		t.Errorf("data after the restart = %v, want index.html alone", entries)
	}
}
