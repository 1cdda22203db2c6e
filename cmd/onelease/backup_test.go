package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// lose kills the machine and empties its disk.
func (m *upMachine) lose() {
	m.process.kill()
	testkit.Check(m.t, os.RemoveAll(m.dir))
}

// encrypted adds the secret of the tests' backups to a command's arguments.
func encrypted(t *testing.T, args ...string) []string {
	return append(args, "--identity-file", identityFile(t))
}

// wantGaps runs a backup that must write its file, and fail with the texts.
func wantGaps(t *testing.T, texts []string, args ...string) {
	t.Helper()
	r := try(t, "", args...)
	if r.code != exitFailed {
		t.Fatalf("onelease %q = %+v, want exit code %d", args, r, exitFailed)
	}
	wantInOutput(t, r.stderr, append(texts, "was written, but is incomplete")...)
}

// backUpKeys backs up a machine whose main site has the flag --site, and therefore lacks its files.
func backUpKeys(t *testing.T, file, dir string) {
	t.Helper()
	wantGaps(t, []string{"site main: the backup lacks its files"}, encrypted(t, "backup", file, "--dir", dir)...)
}

// TestRestoreSingle restores two sites and a drain from a backup.
func TestRestoreSingle(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("a", w.a)+edgeTable("b", w.b)+siteTable("blog", page(t, "blog")), "home")
	m.run()
	ct.Await(t, "the drain of router b to be accepted", func() bool { return try(t, "", "drain", "b", "--dir", m.dir).code == 0 })
	home, blog := destinationIn(m.dir), destinationIn(m.dir, "sites", "blog")
	backup := filepath.Join(t.TempDir(), "site.backup")
	fails(t, exitUsage, []string{"add --passphrase-file FILE"}, "", "backup", backup, "--dir", m.dir)
	backUpKeys(t, backup, m.dir) // which would refuse an existing file
	fails(t, exitFailed, []string{"single machine, so there is nothing to wait for"}, "", "status", "--dir", m.dir, "--wait-reboot")
	m.lose()

	fails(t, exitFailed, []string{"only a running one makes a backup"}, "", encrypted(t, "backup", backup+"2", "--dir", m.dir)...)
	restoring := encrypted(t, "restore", backup, "--dir", m.dir)
	fails(t, exitUsage, []string{"no name or address: leave those out"}, "", slices.Concat(restoring, []string{"--address", "127.0.0.1:7660"})...)
	fails(t, exitUsage, []string{"--passphrase-file"}, "", "restore", backup, "--dir", m.dir)
	fails(t, exitUsage, []string{"not the backup's first site"}, "", slices.Concat(restoring, []string{"--keys", keyFile(t)})...)
	do(t, restoring...)
	fails(t, exitUsage, []string{"restore into a new directory"}, "", restoring...)
	m.run()
	w.awaitPages(home, "home")
	w.awaitPages(blog, "blog")
	awaitStatus(t, m.dir, "drain b")
}

// TestRestoreSingleWithData also checks that the restore names the clients, and what the operator keeps elsewhere.
func TestRestoreSingleWithData(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("a", w.a), "")
	const sites = `[[site]]
name = "app"
service = [{ name = "notes", path = %[1]q }]
[[site]]
name = "club"
private = "x25519"
service = [{ name = "cache", path = %[1]q, unmanaged-data = true }]
`
	m.follow(fmt.Sprintf(sites, sitePlugin(t, journalVersion)))
	for _, name := range []string{"alice", "bob"} {
		do(t, "client", "add", name, "--site", "club", "--dir", m.dir)
	}
	awaitWrites := w.keepJournal(destinationIn(m.dir, "sites", "app"))
	awaitWrites()
	resume := w.pauseJournals()
	defer resume()
	backup, passphrase := filepath.Join(t.TempDir(), "backup"), secretFile(t, "a passphrase for the backup")
	wantInOutput(t, do(t, "backup", backup, "--dir", m.dir, "--passphrase-file", passphrase), "It has the data of app/notes.")
	m.lose()

	out := do(t, "restore", backup, "--dir", m.dir, "--passphrase-file", passphrase)
	wantInOutput(t, out, "club/cache, which has unmanaged-data", "site club: it admits the clients alice, bob")
	if notes := strings.Count(out, "Note:"); notes != 2 {
		t.Errorf("restore printed %d notes, want 2:\n%s", notes, out)
	}
	m.follow("")
	resume()
	awaitWrites()
}

// TestRestoreMachines follows docs/recovery.md after all machines of a cluster were lost.
func TestRestoreMachines(t *testing.T) {
	w := newEdgeWorld(t)
	blogTable := siteTable("blog", page(t, "blog"))
	old := newUpMachine(t, edgeTable("a", w.a)+blogTable, "home")
	old.runInCluster()
	awaitStatus(t, old.dir, "up is ready")
	home, blog := destinationIn(old.dir), destinationIn(old.dir, "sites", "blog")
	backup := filepath.Join(t.TempDir(), "site.backup")
	backUpKeys(t, backup, old.dir)
	old.process.kill()
	if text := try(t, "", "status", "--dir", old.dir, "--timeout", "1s").stdout; !strings.Contains(text, "is NOT RUNNING") {
		t.Errorf("status of a killed machine = %q, want NOT RUNNING", text)
	}
	fails(t, exitFailed, []string{"only a running one makes a backup"}, "", encrypted(t, "backup", backup+"2", "--dir", old.dir)...)
	old.lose()

	one, two := newUpMachine(t, edgeTable("a", w.a)+blogTable, "home"), newUpMachine(t, edgeTable("a", w.b)+blogTable, "home")
	if out := do(t, encrypted(t, "restore", backup, "--dir", one.dir, "--address", one.address)...); !strings.Contains(out, "--cluster "+one.address) {
		t.Errorf("restore printed %q, want the command that starts the machine", out)
	}
	one.runInCluster()
	two.runInCluster("--join", one.invite(1))
	w.awaitPages(home, "home")
	w.awaitPages(blog, "blog")
	awaitStatus(t, two.dir, "up is ready")
	awaitStatus(t, one.dir, "[!] returning-visitors: ")
	two.awaitPassed("machines") // the lost machine is not missed
}

// TestRestoreBalancer restores a cluster of separate processes from a backup and the identity alone.
// A surviving operator keeps its access, and a removed one does not regain it.
func TestRestoreBalancer(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	s := newSite(t)
	s.join("operator", "kept")
	s.join("operator", "removed")
	s.cluster("remove", "removed", "--role", "operator")
	s.cluster("destination", "add", "shop", "--keys", keyFile(t))
	backup := filepath.Join(t.TempDir(), "site.backup")
	fails(t, exitUsage, []string{"passphrase or identity of b1"}, "", "backup", backup, "--dir", s.nodeDir("b1"), "--passphrase-file", secretFile(t, "not the secret of this cluster"))
	do(t, "backup", backup, "--dir", s.nodeDir("b1"), "--identity-file", s.identity)
	s.kill("b1")
	testkit.Check(t, os.RemoveAll(s.nodeDir("b1")))

	fails(t, exitUsage, []string{"--passphrase-file"}, "", "restore", backup, "--dir", s.nodeDir("b1"))
	fails(t, exitUsage, []string{"needs its identity"}, "", "restore", backup, "--dir", s.nodeDir("b1"), "--passphrase-file", secretFile(t, "not the secret of this cluster"))
	do(t, "restore", backup, "--dir", s.nodeDir("b1"), "--identity-file", s.identity)
	s.start("b1")
	if list := do(t, "cluster", "destination", "list", "--dir", s.nodeDir("kept")); !testkit.Mentions(list, "shop") {
		t.Errorf("Destinations after the restore:\n%s\nwant shop among them", list)
	}
	do(t, "cluster", "invite", "--dir", s.nodeDir("kept"), "--role", "backend", "--name", "web", "--destination", "shop") // needs the keys of shop
	fails(t, exitFailed, []string{"was removed"}, "", "cluster", "members", "--dir", s.nodeDir("removed"))
}
