package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// exportSite returns the file that "key export --site" writes.
func exportSite(t *testing.T, dir, site string, args ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "site.dat")
	do(t, append([]string{"key", "export", "--site", site, "--dir", dir, "--output", path}, args...)...)
	if mode := testkit.Must(os.Stat(path)).Mode(); mode != 0o600 {
		t.Errorf("mode of the exported keys = %v, want 0600", mode)
	}
	return path
}

func expectSameKeys(t *testing.T, got, want string) {
	t.Helper()
	if !bytes.Equal(testkit.Must(os.ReadFile(got)), testkit.Must(i2p.ReadKeyFile(want)).Encode(i2p.KeyBinary)) {
		t.Errorf("%s does not have the keys of %s in the format dat", got, want)
	}
}

// TestKeysOfSites follows two sites from a single machine into a cluster with a passphrase, and through its restore.
func TestKeysOfSites(t *testing.T) {
	w := newEdgeWorld(t)
	blogKeys, passphrase := keyFile(t), secretFile(t, "correct horse battery staple")
	blog := strings.Replace(siteTable("blog", page(t, "blog")), "\n", fmt.Sprintf("\nkeys = %q\n", blogKeys), 1)
	m := newUpMachine(t, edgeTable("a", w.a)+blog+siteTable("wiki", page(t, "wiki")), "")
	up := func(args ...string) { m.process, _ = m.up(append([]string{"--config", m.file}, args...)...) }
	up()
	expectSameKeys(t, exportSite(t, m.dir, "blog"), blogKeys)
	wikiKeys := exportSite(t, m.dir, "wiki")
	expectSameKeys(t, wikiKeys, filepath.Join(m.dir, "sites", "wiki", "destination.dat"))
	fails(t, exitFailed, []string{"exist"}, "", "key", "export", "--site", "blog", "--dir", m.dir, "--output", wikiKeys)

	testkit.Check(t, os.Rename(blogKeys, blogKeys+".away"))
	fails(t, exitFailed, []string{"would not start again"}, "", "reload", "--dir", m.dir)
	testkit.Check(t, os.Rename(blogKeys+".away", blogKeys))
	m.process.kill()

	inCluster := []string{"--cluster", m.address, "--passphrase-file", passphrase}
	up(inCluster...)
	awaitStatus(t, m.dir, "up is ready")
	do(t, "cluster", "policy", "show", "--destination", "blog", "--dir", m.dir)
	fails(t, exitFailed, []string{"serves blog, wiki"}, "", "cluster", "policy", "show", "--destination", "main", "--dir", m.dir)
	backup := filepath.Join(t.TempDir(), "site.backup")
	do(t, "backup", backup, "--dir", m.dir, "--passphrase-file", passphrase)
	m.lose()

	do(t, "restore", backup, "--dir", m.dir, "--passphrase-file", passphrase)
	fails(t, exitUsage, []string{"--passphrase-file"}, "", "key", "export", "--site", "wiki", "--dir", m.dir, "--output", "-")
	fails(t, exitUsage, []string{"keys of blog, wiki"}, "", "key", "export", "--site", "shop", "--dir", m.dir, "--output", "-")
	expectSameKeys(t, exportSite(t, m.dir, "wiki", "--passphrase-file", passphrase), wikiKeys)
	expectSameKeys(t, exportSite(t, m.dir, "blog", "--passphrase-file", passphrase), blogKeys)

	testkit.WriteFile(t, m.file, edgeTable("a", w.a)+siteTable("wiki", page(t, "wiki"))+siteTable("shop", page(t, "shop")), 0o644)
	up(inCluster...)
	awaitCommand(t, 0, []string{"shop"}, "status", "--check", "--dir", m.dir, "--balancer", m.address)
	awaitStatus(t, m.dir, "retired")

	user, terminal := openTerminal(t)
	for _, answer := range []string{"n", "y"} {
		remove := startOnTerminal(t, terminal, "cluster", "destination", "remove", "shop", "--dir", m.dir)
		remove.awaitLog("[y/N]")
		fmt.Fprintln(user, answer)
		err := waitOrKill(remove.cmd)
		isKept := testkit.Mentions(do(t, "cluster", "destination", "list", "--dir", m.dir), "shop")
		if isKept != (answer == "n") || isKept != (err != nil) {
			t.Errorf("after the answer %q: kept = %v, result = %v", answer, isKept, err)
		}
	}
}

func TestBackupKeepsRetiredSite(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("a", w.a)+siteTable("blog", page(t, "blog")), "home")
	m.run()
	blogKeys, backup := exportSite(t, m.dir, "blog"), filepath.Join(t.TempDir(), "site.backup")
	testkit.WriteFile(t, m.file, edgeTable("a", w.a), 0o644)
	do(t, "reload", "--dir", m.dir)
	backUpKeys(t, backup, m.dir)

	restored := filepath.Join(t.TempDir(), "restored")
	do(t, encrypted(t, "restore", backup, "--dir", restored)...)
	expectSameKeys(t, exportSite(t, restored, "blog"), blogKeys)
}
