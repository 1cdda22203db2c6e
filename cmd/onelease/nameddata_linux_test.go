package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/testkit"
)

// TestNamedDatabaseIsAwaited deploys a database outside the state directory, mistypes its path, and loses its machine.
// The visitor fails the test if it misses an acknowledged write.
func TestNamedDatabaseIsAwaited(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("edge", w.a), "")
	blog := siteTable("blog", page(t, "blog"))
	m.follow(blog, "--cluster", m.address, "--name", "east")
	awaitStatus(t, m.dir, "up is ready")

	program := testkit.TempFile(t, "notes", "#!/bin/sh\nSTATE_DIRECTORY=${DATABASE%/*} exec "+sitePlugin(t, journalVersion)+"\n", 0o755)
	applying := func(dir string) []string {
		const site = "[[site]]\nname = 'app'\none-at-a-time = ['east']\nservice = [{ path = %q, env = { DATABASE = %q } }]\n"
		return m.applying(blog + fmt.Sprintf(site, program, dir+"/journal"))
	}
	db := filepath.Join(filepath.Dir(m.dir), "blog-db")
	do(t, applying(db)...)
	m.process.awaitLog("empty directory created")
	awaitWrites := w.keepJournal(destinationIn(m.dir, "sites", "app"))
	awaitWrites()

	wantInOutput(t, try(t, "", applying(db+"x")...).stderr, "was reverted", "missing directory "+db+"x")
	awaitWrites()

	backup := filepath.Join(t.TempDir(), "site.backup")
	wantGaps(t, []string{db + "/journal"}, encrypted(t, "backup", backup, "--dir", m.dir)...)
	m.process.stop()
	testkit.Check(t, os.Rename(m.dir, m.dir+".lost"))
	testkit.Check(t, os.Rename(db, db+".saved"))

	notes := do(t, encrypted(t, "restore", backup, "--dir", m.dir, "--address", m.address)...)
	wantInOutput(t, notes, db+"/journal", "onelease cluster choose east --destination app")
	m.follow("", "--cluster", m.address)
	awaitStatus(t, m.dir, "waiting for the data that east had", " and "+db+"/journal")
	time.Sleep(15 * time.Second) // longer than a permit
	if userfile.Exists(db) {
		t.Fatalf("%s was created while its data is awaited", db)
	}

	testkit.Check(t, os.Rename(db+".saved", db))
	awaitCommand(t, 0, nil, "cluster", "choose", "east", "--destination", "app", "--dir", m.dir)
	awaitWrites()
}

// TestReaddedPluginGetsItsDirectory checks that a removed plugin's paths do not concern the next one of its name.
func TestReaddedPluginGetsItsDirectory(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	db := filepath.Join(filepath.Dir(w.dir), "blog-db")
	const withoutPlugin = "[[site]]\nname = 'app'\n[[site.service]]\nbuiltin = 'echo'\nsettings = { port = 7 }\n"
	withPlugin := withoutPlugin + fmt.Sprintf("[[site.service]]\npath = %q\nsettings = { root = %q }\nenv = { DATABASE = %q }\n",
		sitePlugin(t, "1.0"), page(t, "app"), db+"/posts")
	w.follow(withPlugin)
	awaitStatus(t, w.dir, "up is ready")

	do(t, append(w.applying(withoutPlugin), "--drop", "page")...)
	testkit.Check(t, os.RemoveAll(db))
	do(t, w.applying(withPlugin)...)
	if !userfile.Exists(db) {
		t.Errorf("the directory %s was not created", db)
	}
}
