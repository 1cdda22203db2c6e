package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/testkit"
)

func TestPluginRestoreRefusesBadFiles(t *testing.T) {
	skipDeployments(t)
	w, dir := startNotes(t)
	other, _ := startNotes(t)
	files := t.TempDir()
	do(t, encrypted(t, "backup", files+"/backup", "--dir", w.dir)...)
	do(t, encrypted(t, "backup", files+"/foreign", "--dir", other.dir)...)
	do(t, w.backingUp(files+"/notes.tar")...)
	backup, archive := testkit.Must(os.ReadFile(files+"/backup")), testkit.Must(os.ReadFile(files+"/notes.tar"))
	testkit.WriteFile(t, dir+"/data/index.html", "newer", 0o600)
	entries := testkit.Must(filepath.Glob(dir + "/data*"))

	file := func(content []byte) string { return testkit.TempFile(t, "file", string(content), 0o600) }
	for from, reason := range map[string]string{
		files + "/foreign":            "belongs to other sites",
		file(backup[:len(backup)-1]):  "truncated",
		file(archive[:1024]):          "invalid archive",
		file([]byte("a letter")):      "invalid archive",
		files:                         "none of the plugin's copies",
		"data.before-a-mistyped-name": "none of the plugin's copies",
		file(bytes.Replace(archive, []byte("1\n"), []byte("2\n"), 1)): "checksum",
	} {
		fails(t, exitFailed, []string{reason}, "", encrypted(t, "plugin", "restore", "notes", from, "--dir", w.dir)...)
	}
	fails(t, exitUsage, []string{"--passphrase-file"}, "", "plugin", "restore", "notes", files+"/backup", "--dir", w.dir)
	if got := testkit.Must(filepath.Glob(dir + "/data*")); !slices.Equal(got, entries) {
		t.Errorf("entries after refused restores = %q, want %q", got, entries)
	}
	w.awaitPage("app", "", "newer")

	// The running version cannot read this copy.
	testkit.WriteFile(t, dir+"/data.before-future/format", "9", 0o600)
	if r := try(t, "", "plugin", "restore", "notes", "data.before-future", "--dir", w.dir); r.code != exitFailed {
		t.Errorf("restore of data that the plugin refuses = %+v, want a failure", r)
	}
	w.awaitPage("app", "", "newer")

	if r := try(t, string(archive), "plugin", "restore", "notes", "-", "--dir", w.dir); r.code != 0 {
		t.Errorf("restore from standard input = %+v, want success", r)
	}
	w.awaitPage("app", "", "1")
	awaitStatus(t, w.dir, "up is ready")
}

// TestPluginRestoreOnASuccessor has a site with two plugins with data, and a third without any.
func TestPluginRestoreOnASuccessor(t *testing.T) {
	c := &journalCluster{edgeWorld: newEdgeWorld(t)}
	east, blog := c.newMachine(), siteTable("blog", page(t, "blog"))
	east.follow(blog, "--cluster", east.address, "--name", "east")
	west := c.join("west", east)
	c.join("north", east)
	awaitStatus(t, east.dir, "voters: 3")

	const service = "[[site.service]]\nname = %q\npath = %q\nsettings = { root = '/proc/self/cwd', port = %d }\n"
	do(t, east.applying(blog+"[[site]]\nname = 'app'\none-at-a-time = ['east']\n"+
		fmt.Sprintf(service, "notes", scriptPlugin(t, "notes", writesNote), 80)+
		fmt.Sprintf(service, "wiki", scriptPlugin(t, "wiki", writesNote), 81)+
		fmt.Sprintf(service, "empty", scriptPlugin(t, "empty", "cd "+page(t, "static")), 82))...)
	awaitCommand(t, 0, []string{"east serves alone"}, "status", "--dir", west.dir, "--site", "app")
	app := destinationIn(east.dir, "sites", "app")
	c.awaitPages(app, "first")
	pageOf := func(m *upMachine, service string) string {
		return filepath.Join(m.dir, "sites/app/services", service, "data/index.html")
	}
	for _, service := range []string{"notes", "wiki"} {
		testkit.WriteFile(t, pageOf(east, service), "saved "+service, 0o600)
	}
	backup := filepath.Join(t.TempDir(), "backup")
	do(t, encrypted(t, "backup", backup, "--dir", west.dir)...)
	do(t, "plugin", "backup", "wiki", backup+".tar", "--dir", east.dir)

	east.lose()
	restoring := encrypted(t, "plugin", "restore", "notes", backup, "--dir", west.dir)
	fails(t, exitFailed, []string{"onelease cluster remove east"}, "", restoring...)
	awaitCommand(t, 0, nil, "cluster", "remove", "east", "--dir", west.dir)
	awaitStatus(t, west.dir, "data is awaited")
	testkit.WriteFile(t, pageOf(west, "empty"), "outdated", 0o600)

	awaitCommand(t, 0, []string{"The data for app/wiki was last written at 20", "The site still waits", "notes"}, "plugin", "restore", "wiki", backup+".tar", "--dir", west.dir)
	testkit.Check(t, os.Remove(pageOf(west, "wiki")))
	wantInOutput(t, do(t, restoring...), "The data for app/notes is from the backup of 20", "Machine west is chosen.")
	c.awaitPages(app, "saved notes")
	if wiki := string(testkit.Must(os.ReadFile(pageOf(west, "wiki")))); wiki != "saved wiki" || userfile.Exists(pageOf(west, "empty")) {
		t.Errorf("wiki has %q, and the outdated file exists: %v; want the saved page, and no such file", wiki, userfile.Exists(pageOf(west, "empty")))
	}
}
