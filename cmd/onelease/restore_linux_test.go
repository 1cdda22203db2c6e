package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestRestoredPluginWaitsForItsGaps follows the advice of a restore without a cluster.
func TestRestoredPluginWaitsForItsGaps(t *testing.T) {
	skipDeployments(t)
	w, named := sitesOnStockRouters(t), testkit.TempFile(t, "db", "posts", 0o600)
	w.follow(w.notesSite(scriptPlugin(t, "notes", writesNote), fmt.Sprintf("env = { DATABASE = %q }", named)))
	w.awaitPage("app", "", "first")
	data := filepath.Join(w.dir, "sites/app/services/notes/data")
	testkit.WriteFile(t, data+"/index.html", "saved", 0o600)
	testkit.Check(t, os.Symlink("/missing/volume", data+"/uploads"))

	backup := filepath.Join(t.TempDir(), "backup")
	wantGaps(t, []string{named, "/missing/volume"}, "plugin", "backup", "notes", backup+".tar", "--dir", w.dir)
	wantGaps(t, []string{"site app: service notes: ", named, "/missing/volume"}, encrypted(t, "backup", backup, "--dir", w.dir)...)
	w.process.stop()
	testkit.Check(t, errors.Join(os.RemoveAll(w.dir), os.Remove(named)))

	out := do(t, encrypted(t, "restore", backup, "--dir", w.dir)...)
	wantInOutput(t, out, "until you have put back "+named)
	w.follow("")
	awaitStatus(t, w.dir, "the data has vanished from "+data)
	wantGaps(t, []string{"site app: service notes: "}, encrypted(t, "backup", backup+".waiting", "--dir", w.dir)...)

	advice := strings.Fields(mustMatch(t, `run "onelease (plugin restore .*)"`, out)[1])
	if got := try(t, "", advice...); got.code != exitFailed || !strings.Contains(got.stderr, "the data has vanished from "+named) {
		t.Errorf("restore without %s = %+v, want a failure that names it", named, got)
	}
	testkit.WriteFile(t, named, "posts", 0o600)
	fromBackup := encrypted(t, "plugin", "restore", "notes", backup, "--dir", w.dir)
	fails(t, exitUsage, []string{"/missing/volume", "add --drop data"}, "", fromBackup...)
	do(t, advice...)
	do(t, append(fromBackup, "--drop", "data")...)
	w.dial = w.network.Remote().DialContext // an earlier visitor has the lost process's LeaseSet
	w.awaitPage("app", "", "saved")
}

// TestDeploymentFailsABackup has a plugin that does not start while the file gate exists.
func TestDeploymentFailsABackup(t *testing.T) {
	skipDeployments(t)
	w, dir := startNotes(t)
	gated := func(version int) []string {
		return w.applying(w.notesSite(converting(t, version, "while [ -e gate ]; do sleep 0.1; done"), ""))
	}
	out, gate := t.TempDir(), dir+"/data/gate"
	backingUp := encrypted(t, "backup", out+"/backup", "--dir", w.dir)

	testkit.WriteFile(t, gate, "", 0o600)
	release := start(t, gated(2)...)
	awaitStatus(t, w.dir, "the new version is starting")
	fails(t, exitFailed, []string{"a deployment or a reload is in progress"}, "", backingUp...)
	testkit.Check(t, errors.Join(os.Remove(gate), waitOrKill(release.cmd)))

	testkit.WriteFile(t, gate, "", 0o600)
	backup := start(t, backingUp...)
	awaitStatus(t, w.dir, "paused for a backup")
	release = start(t, gated(3)...)
	awaitStatus(t, w.dir, "revision 3")
	testkit.Check(t, errors.Join(os.Remove(gate), waitOrKill(release.cmd)))
	err := waitOrKill(backup.cmd)
	if left := testkit.Must(os.ReadDir(out)); err == nil || len(left) > 0 {
		t.Errorf("backup beside a deployment = %v, and has left %v; want a failure, and no file", err, left)
	}
	wantInOutput(t, backup.log(), "a deployment has begun")
}

// TestRestoreLiveCopies restores one backup after the loss of two machines that had a live copy each.
func TestRestoreLiveCopies(t *testing.T) {
	w := newEdgeWorld(t)
	east, west := newUpMachine(t, edgeTable("edge", w.a), ""), newUpMachine(t, edgeTable("edge", w.b), "")
	east.follow(siteTable("blog", page(t, "blog")), "--cluster", east.address, "--name", "east")
	west.follow("", "--cluster", west.address, "--name", "west", "--join", east.invite(1))
	awaitStatus(t, east.dir, "2 of 2 up")

	program := scriptPlugin(t, "notes", "[ -e index.html ] || printf empty >index.html")
	const site = "[[site]]\nname = %q\none-at-a-time = [%q]\nservice = [{ path = %q, settings = { root = '/proc/self/cwd' } }]\n"
	definition := do(t, "apply", "--show", "--dir", east.dir) + fmt.Sprintf(site, "shop", "west", program) + fmt.Sprintf(site, "wiki", "east", program)
	do(t, east.applying(definition)...)
	shop, wiki := destinationIn(east.dir, "sites", "shop"), destinationIn(east.dir, "sites", "wiki")
	w.awaitPages(shop, "empty")
	w.awaitPages(wiki, "empty")
	for name, m := range map[string]*upMachine{"shop": west, "wiki": east} {
		testkit.WriteFile(t, filepath.Join(m.dir, "sites", name, "services/notes/data/index.html"), "saved "+name, 0o644)
	}
	backup, passphrase := filepath.Join(t.TempDir(), "backup"), secretFile(t, "a passphrase for the backup")
	do(t, "backup", backup, "--dir", east.dir, "--passphrase-file", passphrase)
	east.lose()
	west.lose()

	restored := newUpMachine(t, edgeTable("edge", w.a), "")
	out := do(t, "restore", backup, "--dir", restored.dir, "--passphrase-file", passphrase, "--address", restored.address, "--name", "west")
	wantInOutput(t, out, "The restored machine is named west.")
	restored.follow("", "--cluster", restored.address)
	w.awaitPages(shop, "saved shop")
	w.awaitPages(wiki, "saved wiki")
}
