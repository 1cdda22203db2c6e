package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// newVisitor returns a function that requests the main site's page, or posts an entry. That returns the site's entries.
func (c *dataCluster) newVisitor() func(entry string) (entries []string, ok bool) {
	visitor := ct.Must(c.hosting.Open(c.Context(), onelease.Opening{}))
	c.Cleanup(func() { visitor.Close() })
	client := &http.Client{Timeout: testkit.HangLimit, Transport: &http.Transport{DialContext: visitor.Host().DialContext, DisableKeepAlives: true}}
	url := "http://" + destinationIn(c.machines["east"].dir).Base32() + "/?"

	request := func(entry string) ([]string, bool) {
		method := http.MethodPost
		if entry == "" {
			method = http.MethodGet
		}
		response, err := client.Do(ct.Must(http.NewRequest(method, url+entry, nil)))
		if err != nil {
			return nil, false
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		return strings.Fields(string(body)), err == nil && response.StatusCode == http.StatusOK
	}
	ct.Await(c.T, "a visitor to get a page", func() bool {
		_, ok := request("")
		return ok
	})
	return request
}

// expectEntries checks the page of a new visitor.
func (c *dataCluster) expectEntries(want ...string) {
	c.Helper()
	got, _ := c.newVisitor()("")
	if slices.ContainsFunc(want, func(entry string) bool { return !slices.Contains(got, entry) }) {
		c.Errorf("served entries = %q, want all of %q", got, want)
	}
}

func (c *dataCluster) post(entry string) {
	c.Helper()
	if _, ok := c.newVisitor()(entry); !ok {
		c.Fatalf("entry %q was not acknowledged", entry)
	}
}

func (c *dataCluster) backingUp(via string) []string {
	return encrypted(c.T, "backup", filepath.Join(c.TempDir(), "backup"), "--dir", c.machines[via].dir)
}

// awaitNoWarning waits until a machine's checks of the choice and the data pass.
func (c *dataCluster) awaitNoWarning(name string) {
	c.Helper()
	testkit.Until(c.T, name+" has no warning about data", func() bool {
		checks := c.machines[name].checks()
		return checks["chosen"].OK && (checks["data notes"].Name == "" || checks["data notes"].OK)
	})
}

// TestMachineWithoutItsCopyWaits takes a folder from the chosen machine, and then returns it to a snapshot.
func TestMachineWithoutItsCopyWaits(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	do(t, c.deploying("east", eagerJournal(t, ""), "")...)
	first := c.holder("east")
	second := c.others(first)[0]
	c.expectStandsBy(second, first)
	c.beginWriting()

	dir, snapshot := c.machines[second].dir, t.TempDir()
	testkit.Check(t, exec.Command("cp", "-a", dir+"/services", dir+"/not-live", snapshot).Run())
	do(t, c.choosing(second, first)...)
	c.awaitWrites()

	services, volume := dir+"/services", t.TempDir()+"/services"
	restartWith := func(change string) {
		c.machines[second].process.stop()
		testkit.Check(t, exec.Command("sh", "-ec", change).Run())
		c.start(second)
	}
	expectWait := func() {
		t.Helper()
		awaitStatus(t, c.machines[first].dir, "waiting for the data that "+second+" had, and cannot show", "cluster choose MACHINE --drop data")
		fails(t, exitFailed, []string{"may get it back", "--drop data"}, "", c.choosing(first, first)...)
	}
	putBack := fmt.Sprintf("rm -rf %s; mv %s %[1]s", services, volume)

	restartWith(fmt.Sprintf("mv %s %s", services, volume))
	expectWait()
	fails(t, exitFailed, []string{"--drop data"}, "", "cluster", "remove", second, "--dir", c.machines[first].dir)
	restartWith(putBack)
	c.awaitWrites()

	restartWith(fmt.Sprintf("mv %s %s; rm %s/live-services; cp -a %s/* %[3]s", services, volume, dir, snapshot))
	expectWait()
	restartWith(putBack)
	c.awaitWrites()
	c.awaitNoWarning(first)

	defer c.pauseJournals()() // the operator now gives the entries up
	restartWith("rm -r " + services)
	expectWait()
	do(t, c.choosing(second, first, "--drop", "data")...)
	if got, _ := c.newVisitor()(""); len(got) > 0 {
		t.Errorf("entries after --drop data = %q, want none", got)
	}
	c.machines[second].process.kill() // so that the paused visitor does not miss its entries
}

// TestRestoreOfOnePluginSparesTheOther loses the folder of one of two plugins.
func TestRestoreOfOnePluginSparesTheOther(t *testing.T) {
	c := newDataCluster(t, "east")
	east := c.machines["east"]
	other := fmt.Sprintf("[[service]]\nname = 'other'\npath = %q\nsettings = { root = '/proc/self/cwd', port = 81 }\n", scriptPlugin(t, "other", writesNote))
	do(t, c.deploying("east", eagerJournal(t, ""), other)...)
	c.holder("east")
	backup := c.backingUp("east")
	do(t, backup...)
	c.post("later")

	east.process.stop()
	testkit.Check(t, os.RemoveAll(east.dir+"/services/other"))
	c.start("east")
	awaitStatus(t, east.dir, "waiting for the data that east had, and cannot show")
	do(t, encrypted(t, "plugin", "restore", "other", backup[1], "--dir", east.dir)...)
	c.expectEntries("later")
	c.awaitNoWarning("east")
}

// TestFirstWritesDoNotSplitASite lets visitors of all machines post at the same moment.
func TestFirstWritesDoNotSplitASite(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	do(t, c.deploying("east", sitePlugin(t, journalVersion), "")...)
	var visitors []func(string) ([]string, bool)
	for range 8 {
		visitors = append(visitors, c.newVisitor())
	}

	acknowledged := make([]string, len(visitors))
	var posts sync.WaitGroup
	for i, post := range visitors {
		posts.Go(func() {
			if _, ok := post(fmt.Sprint(i)); ok {
				acknowledged[i] = fmt.Sprint(i)
			}
		})
	}
	posts.Wait()

	holder := c.holder("east")
	acknowledged = strings.Fields(strings.Join(acknowledged, " "))
	if len(acknowledged) == 0 {
		t.Error("no first write was acknowledged, want those on the chosen machine")
	}
	c.expectEntries(acknowledged...)
	for _, name := range c.others(holder) {
		c.expectStandsBy(name, holder)
		if file := filepath.Join(c.dataOf(name), "journal"); len(testkit.Must(os.ReadFile(file))) > 0 {
			awaitStatus(t, c.machines[name].dir, file, "may hold the only copy of a write")
		}
		testkit.Check(t, os.RemoveAll(c.dataOf(name)))
	}

	awaitStatus(t, c.machines[c.others(holder)[0]].dir, "has no failover", filepath.Join(c.dataOf(holder), "journal"), "run onelease backup")
	do(t, c.backingUp("east")...)
	c.awaitNoWarning("east")
}

// TestReturningMachineKeepsItsWrites also deletes a standby's outdated copy before a move to it.
func TestReturningMachineKeepsItsWrites(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	do(t, c.deploying("east", eagerJournal(t, ""), "")...)
	lost := c.holder("east")
	successor := c.others(lost)[0]
	c.post("only-here")

	c.machines[lost].process.kill()
	awaitCommand(t, 0, nil, c.choosing(successor, successor, "--drop", "data")...)
	c.post("meanwhile")
	c.start(lost)
	awaitStatus(t, c.machines[lost].dir, filepath.Join(c.dataOf(lost), "journal"), "may hold the only copy of a write")
	awaitStatus(t, c.machines[successor].dir, lost+" has files that may hold the only copy")

	c.awaitWhole()
	do(t, c.choosing(lost, lost)...)
	for range 3 {
		do(t, "plugin", "reload", "notes", "--dir", c.machines[lost].dir)
	}
	kept := testkit.Must(filepath.Glob(c.dataOf(lost) + ".unmerged-*"))
	if len(kept) != 1 || string(testkit.Must(os.ReadFile(kept[0]+"/journal"))) != "only-here\n" {
		t.Fatalf("unmerged copies = %q, want one with the returning machine's entry", kept)
	}
	awaitStatus(t, c.machines[successor].dir, lost+" has files that may hold the only copy")
	awaitStatus(t, c.machines[lost].dir, kept[0], "rename it to data.before-NAME")
	testkit.Check(t, os.Rename(kept[0], c.dataOf(lost)+".before-merged"))
	c.awaitNoWarning(lost)
	c.awaitNoWarning(successor)

	testkit.Check(t, os.RemoveAll(c.dataOf(successor)))
	do(t, c.choosing(successor, lost)...)
	c.expectEntries("meanwhile")
}

// TestCommandsStopAPluginBeforeTheyLook has a plugin that saves only at its stop, and does not ask for its directory.
func TestCommandsStopAPluginBeforeTheyLook(t *testing.T) {
	begin := func(t *testing.T) *dataCluster {
		c := newDataCluster(t, "east", "west")
		const site = "one-at-a-time = ['east', 'west']\n[[service]]\nname = 'notes'\npath = %q\nenv = { SILENT = '1' }\n"
		do(t, c.machines["east"].applying(fmt.Sprintf(site, sitePlugin(t, guestbookVersion)))...)
		awaitStatus(t, c.machines["west"].dir, "east serves alone")
		c.post("precious")
		return c
	}

	for name, args := range map[string][]string{"drain": {"drain", "east"}, "choose": {"cluster", "choose", "west"}} {
		t.Run(name, func(t *testing.T) {
			c := begin(t)
			wantInOutput(t, do(t, append(args, "--dir", c.machines["west"].dir)...), "has moved to west")
			c.expectEntries("precious")
		})
	}
	t.Run("backup", func(t *testing.T) {
		c := begin(t)
		backup := c.backingUp("west")
		do(t, backup...)
		c.post("later")

		do(t, encrypted(t, "plugin", "restore", "notes", backup[1], "--dir", c.machines["east"].dir)...)
		if got, _ := c.newVisitor()(""); !slices.Equal(got, []string{"precious"}) {
			t.Errorf("entries after the restore = %q, want the one from before the backup", got)
		}
	})
}

// TestBackupKeepsTheFailover has a plugin that saves nothing. Only the first backup restarts it.
func TestBackupKeepsTheFailover(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	do(t, c.deploying("east", sitePlugin(t, "1.0"), fmt.Sprintf("settings = { root = %q }", readOnlyPage(t, "home")))...)
	do(t, c.backingUp("east")...)
	do(t, c.backingUp("west")...)
	for name, m := range c.machines {
		if stops := strings.Count(m.process.log(), "stopping plugin for a backup"); stops != 1 {
			t.Errorf("stops on %s in two backups = %d, want 1", name, stops)
		}
	}

	c.machines["east"].process.kill()
	c.awaitPages(destinationIn(c.machines["east"].dir), "home")
}
