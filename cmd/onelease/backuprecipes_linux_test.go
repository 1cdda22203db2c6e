package main

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// A backupOperator runs the commands of docs/plugin-data.md for the site app, whose plugin is serveSQLite.
type backupOperator struct {
	*journalCluster
	site                i2p.Destination
	backups, passphrase string

	mu           sync.Mutex
	acknowledged []string
}

// run runs the page's first block after a text in a machine's home. Only absolute paths and the date are replaced, and
// functions stand in for setup's default directory and for ssh.
func (o *backupOperator) run(m *upMachine, shell, after string) string {
	o.Helper()
	script := fromDataPage(o.T, `(?s)`+after+`.*?\n\n(    .*?)\n\n`)
	if command, isExample := strings.CutPrefix(script, "    $ "); isExample {
		script, _, _ = strings.Cut(command, "\n")
	}
	script = strings.NewReplacer(
		"/var/lib/onelease/site", m.dir,
		"/var/backups/onelease", o.backups,
		"/root/backup-passphrase", o.passphrase,
		"2027-01-04", "*",
	).Replace(script)
	return o.shell(m, shell, script)
}

func (o *backupOperator) shell(m *upMachine, shell, script string) string {
	o.Helper()
	self := program(o.T)
	functions := fmt.Sprintf("onelease() { %q \"$@\" --dir %q; }\nssh() { sh -c \"$2\"; }\n", self.Path, m.dir)
	cmd := exec.Command(shell, "-ec", functions+script)
	cmd.Env = self.Env
	cmd.Dir = filepath.Dir(m.dir)
	out, err := combinedOutput(cmd)
	if err != nil {
		o.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// keepWriting posts entries on two streams, until stop is called.
func (o *backupOperator) keepWriting() (stop func()) {
	ctx, cancel := context.WithCancel(o.Context())
	visitor := ct.Must(o.hosting.Open(o.Context(), onelease.Opening{}))
	client := &http.Client{Transport: &http.Transport{DialContext: visitor.Host().DialContext, DisableKeepAlives: true}}
	post := func(entry string) {
		response, err := client.Do(ct.Must(http.NewRequestWithContext(ctx, http.MethodPost, "http://"+o.site.Base32()+"/?"+entry, nil)))
		if err != nil {
			return
		}
		response.Body.Close()

		o.mu.Lock()
		defer o.mu.Unlock()
		if response.StatusCode == http.StatusOK {
			o.acknowledged = append(o.acknowledged, entry)
		}
	}

	var writers sync.WaitGroup
	for _, name := range []string{"a", "b"} {
		writers.Go(func() {
			for n := 0; retry.Sleep(ctx, 20*time.Millisecond); n++ {
				post(fmt.Sprint(name, n))
			}
		})
	}
	return sync.OnceFunc(func() {
		cancel()
		writers.Wait()
		visitor.Close()
	})
}

// awaitEntries waits for further writes, and returns all that were acknowledged.
func (o *backupOperator) awaitEntries() []string {
	entries := func() []string {
		o.mu.Lock()
		defer o.mu.Unlock()
		return slices.Clone(o.acknowledged)
	}
	enough := len(entries()) + 20
	ct.Await(o.T, "the visitor to write", func() bool { return len(entries()) >= enough })
	return entries()
}

// expectEntries checks that the first page that a new visitor gets shows an intact database with the entries. It returns
// the page's words.
func (o *backupOperator) expectEntries(entries []string) (served []string) {
	o.Helper()
	ct.Await(o.T, "a page", func() bool {
		visitor := ct.Must(o.hosting.Open(o.Context(), onelease.Opening{}))
		defer visitor.Close()
		page, err := ct.Get(visitor.Host(), o.site, 15*time.Second)
		served = strings.Fields(page)
		return err == nil
	})
	for _, word := range append([]string{"ok"}, entries...) {
		if !slices.Contains(served, word) {
			o.Fatalf("page lacks %q: %q", word, served)
		}
	}
	return served
}

// TestBackupRecipes backs up SQLite under constant writes. It restores that on the running site, and after the loss of
// all machines.
func TestBackupRecipes(t *testing.T) {
	o := &backupOperator{journalCluster: &journalCluster{edgeWorld: newEdgeWorld(t)}}
	o.backups = filepath.Join(t.TempDir(), "backups")
	o.passphrase = secretFile(t, "a passphrase for the backup")

	east, blog := o.newMachine(), siteTable("blog", page(t, "blog"))
	east.follow(blog, "--cluster", east.address, "--name", "east")
	west, north := o.join("west", east), o.join("north", east)
	awaitStatus(t, east.dir, "voters: 3")
	const app = "[[site]]\nname = 'app'\none-at-a-time = ['east', 'west']\n[[site.service]]\nname = 'notes'\npath = %q\n"
	definition := blog + fmt.Sprintf(app, sitePlugin(t, sqliteVersion))
	do(t, east.applying(definition)...)
	awaitCommand(t, 0, []string{"east serves alone"}, "status", "--dir", west.dir, "--site", "app")
	o.site = destinationIn(east.dir, "sites", "app")
	o.expectEntries(nil)

	stopWriting := o.keepWriting()
	defer stopWriting()
	o.awaitEntries()
	for _, m := range []*upMachine{west, north} {
		fails(t, exitFailed, []string{"machine east has the live copy"}, "", "plugin", "backup", "notes", "-", "--dir", m.dir)
	}
	wantInOutput(t, o.run(east, "sh", "### One plugin.s archive"), "Saved the data of app/notes in notes.tar: ")
	o.run(east, "bash", "In bash:")
	wantInOutput(t, o.shell(east, "sh", "tar -tf notes.tar"), "./notes.db")

	before := o.awaitEntries()
	wantInOutput(t, o.run(north, "sh", "### A nightly job"), "It has the data of app/notes.")
	after := o.awaitEntries()
	stopWriting()
	o.expectEntries(after)

	fails(t, exitFailed, []string{"machine east has the live copy"}, "", "plugin", "restore", "notes", "-", "--dir", west.dir)
	o.run(east, "sh", "## Restore a backup")
	if last := after[len(after)-1]; slices.Contains(o.expectEntries(before), last) {
		t.Errorf("entry %s from after the backup is served, want the backup's data", last)
	}

	for _, m := range []*upMachine{west, north, east} {
		m.lose()
	}
	o.restoreAll()
	o.expectEntries(before)
	t.Logf("restored all %d entries from before the backup", len(before))
}

// restoreAll follows docs/recovery.md.
func (o *backupOperator) restoreAll() {
	m := o.newMachine()
	backup := testkit.Must(filepath.Glob(o.backups + "/site-*.backup"))[0]
	r := readRecipe(o.T, recoveryPage, "By hand, restore", "\n## ")
	do(o.T, r.nextOn(m, "site.backup", backup, "restored", m.dir, "file passphrase", "file "+o.passphrase, "10.0.0.4:7660", m.address)...)
	r.start(m, "restored", "10.0.0.4:7660", m.address)
}
