package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// A manualRecipe has the remaining commands of a passage of the manual.
type manualRecipe struct {
	t        *testing.T
	commands []string
}

var manualCommand = regexp.MustCompile("(?m)^    (\\w.*)$|`(onelease [^`]*)`")

// The pages that have recipes.
const (
	clusterPage  = "docs/cluster.md"
	recoveryPage = "docs/recovery.md"
)

// readRecipe returns a page's commands between two texts. The test must take all of them.
func readRecipe(t *testing.T, page, from, to string) *manualRecipe {
	text := string(testkit.Must(os.ReadFile("../../"+page))) + "\n## " // so that the last section has an end
	_, text, _ = strings.Cut(text, from)
	text, _, found := strings.Cut(text, to)
	if !found {
		t.Fatalf("%s has no passage from %q to %q", page, from, to)
	}
	r := &manualRecipe{t: t}
	for _, match := range manualCommand.FindAllStringSubmatch(text, -1) {
		r.commands = append(r.commands, match[1]+match[2])
	}
	t.Cleanup(func() {
		if len(r.commands) > 0 && !t.Failed() {
			t.Errorf("the test has not run %q", r.commands)
		}
	})
	return r
}

// next returns the words of the next command, after replacing pairs of an example and its value.
func (r *manualRecipe) next(pairs ...string) []string {
	r.t.Helper()
	if len(r.commands) == 0 {
		r.t.Fatal("the recipe has no further command")
	}
	command := r.commands[0]
	r.commands = r.commands[1:]
	return strings.Fields(strings.NewReplacer(pairs...).Replace(command))
}

// nextOn is like next for the arguments of a command of onelease on a machine.
func (r *manualRecipe) nextOn(m *upMachine, pairs ...string) []string {
	return r.next(append(pairs, "--dir site", "--dir "+m.dir)...)[1:]
}

// start runs the next command, which is onelease up, with the machine's own directory and router, and the deployed services.
func (r *manualRecipe) start(m *upMachine, dir string, pairs ...string) {
	m.follow("", r.next(append(pairs, "onelease up --dir "+dir+" --router a=/var/lib/i2pd --proxy http://127.0.0.1:8080", "")...)...)
}

// A journalCluster has three machines, and two sites with a journal each, to which visitors keep writing. east has both live
// copies. The plugin of app creates a file at its start, and that of wiki only at the first write.
type journalCluster struct {
	*edgeWorld
	east, west, north *upMachine
	edges             int
	awaitWrites       map[string]func()
}

var journalSites = []string{"app", "wiki"}

// newJournalCluster starts a journalCluster. If eastServesFirst is set, the first LeaseSet names only east.
func newJournalCluster(t *testing.T, list string, eastServesFirst bool) *journalCluster {
	c := &journalCluster{edgeWorld: newEdgeWorld(t), awaitWrites: map[string]func(){}}
	c.east = c.newMachine()
	blog := siteTable("blog", page(t, "blog"))
	c.east.follow(blog, "--cluster", c.east.address, "--name", "east")
	if eastServesFirst {
		awaitStatus(t, c.east.dir, "up is ready")
	}
	c.west, c.north = c.join("west", c.east), c.join("north", c.east)
	awaitStatus(t, c.east.dir, "voters: 3")

	lazy := sitePlugin(t, journalVersion)
	eager := testkit.TempFile(t, "notes", "#!/bin/sh\ntouch \"$STATE_DIRECTORY/journal\"\nexec "+lazy+"\n", 0o755)
	const site = "[[site]]\nname = %q\none-at-a-time = %s\nservice = [{ name = 'notes', path = %q }]\n"
	do(t, c.east.applying(blog+fmt.Sprintf(site, "app", list, eager)+fmt.Sprintf(site, "wiki", list, lazy))...)
	for _, name := range journalSites {
		awaitCommand(t, 0, []string{"east serves alone"}, "status", "--dir", c.east.dir, "--site", name)
		c.awaitWrites[name] = c.keepJournal(destinationIn(c.east.dir, "sites", name))
	}
	c.expectServed()
	return c
}

func (c *journalCluster) newMachine() *upMachine {
	c.edges++
	return newUpMachine(c.T, edgeTable("edge", edgetest.Start(c.T, c.network.Network, fmt.Sprint("edge-", c.edges))), "")
}

func (c *journalCluster) join(name string, via *upMachine) *upMachine {
	m := c.newMachine()
	m.follow("", "--cluster", m.address, "--name", name, "--join", via.invite(1))
	return m
}

func (c *journalCluster) restart(m *upMachine) {
	m.process.stop()
	m.follow("", "--cluster", m.address)
}

func (c *journalCluster) expectServed() {
	c.Helper()
	for _, await := range c.awaitWrites {
		await()
	}
}

func journalDir(m *upMachine, site string) string {
	return filepath.Join(m.dir, "sites", site, "services/notes/data")
}

// expectAwaited checks that a machine's status names its directories, and still does once a wrong choice would have been made.
func (c *journalCluster) expectAwaited(m *upMachine) {
	c.Helper()
	texts := []string{"up is NOT READY", "waiting for the data that east had", journalDir(m, "app"), journalDir(m, "wiki")}
	awaitStatus(c.T, m.dir, texts...)
	time.Sleep(15 * time.Second) // longer than a permit
	awaitStatus(c.T, m.dir, texts...)
}

// bringBack restores the data of the first east, which has stopped, on another machine.
func (c *journalCluster) bringBack(m *upMachine) {
	c.Helper()
	c.expectAwaited(m)
	for _, site := range journalSites {
		r := readRecipe(c.T, recoveryPage, "## Bring back a live copy", "\n- ")
		pack, restore, _ := strings.Cut(strings.Join(r.next("saved", journalDir(c.east, site), "app", site, "--dir site", "--dir "+m.dir), " "), " | onelease ")
		archive := testkit.Must(exec.Command("sh", "-c", pack).Output())
		if got := try(c.T, string(archive), strings.Fields(restore)...); got.code != 0 {
			c.Fatalf("onelease %s = %+v, want success", restore, got)
		}
	}
	c.expectServed()
}

// TestRecipesKeepData follows each recipe of docs/cluster.md and docs/recovery.md.
// The visitors fail it if they miss an acknowledged write.
func TestRecipesKeepData(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	const one, several = `["east"]`, "[\"east\", \"west\"]\nfailover-delay = '1h'"
	for name, recipe := range map[string]struct {
		list            string
		eastServesFirst bool
		follow          func(*journalCluster)
	}{
		"reboot and addresses":  {one, true, (*journalCluster).rebootAndChangeAddresses},
		"replace":               {one, false, (*journalCluster).replaceAndShrink},
		"failed disk":           {one, false, (*journalCluster).repairDisk},
		"majority":              {one, false, (*journalCluster).loseMajority},
		"restore":               {several, false, (*journalCluster).restoreBackup},
		"copy before the start": {one, false, (*journalCluster).copyBeforeTheStart},
		"forgotten removal":     {one, false, (*journalCluster).forgetTheRemoval},
	} {
		t.Run(name, func(t *testing.T) { recipe.follow(newJournalCluster(t, recipe.list, recipe.eastServesFirst)) })
	}
}

func (c *journalCluster) rebootAndChangeAddresses() {
	// Idle visitors may hold the first LeaseSet, so the command would wait for eleven minutes.
	wait := readRecipe(c.T, clusterPage, "| reboot |", "\n").nextOn(c.east)
	fails(c.T, exitFailed, []string{"no machine may be rebooted yet"}, "", append(wait, "--timeout", "2s")...)
	c.restart(c.east)
	c.expectServed()

	readRecipe(c.T, clusterPage, "| change an address |", "\n")
	c.east.address = testkit.ReserveAddr(c.T)
	c.restart(c.east)
	c.expectServed()

	machines := map[string]*upMachine{"east": c.east, "west": c.west, "north": c.north}
	var members []string
	for name, m := range machines {
		m.process.stop()
		m.address = testkit.ReserveAddr(c.T)
		members = append(members, "--member", name+"="+m.address)
	}
	for _, m := range machines {
		do(c.T, append(readRecipe(c.T, clusterPage, "| change most addresses together |", "\n").nextOn(m), members...)...)
	}
	for _, m := range machines {
		m.follow("", "--cluster", m.address)
	}
	c.expectServed()
}

func (c *journalCluster) replaceAndShrink() {
	remove := func(name string, via *upMachine) {
		awaitCommand(c.T, 0, nil, readRecipe(c.T, clusterPage, "| replace a machine |", "\n").nextOn(via, "NAME", name)...)
	}
	c.east.process.kill() // a machine that still runs would be drained first
	remove("east", c.west)
	south := c.join("south", c.west)
	c.expectAwaited(south)
	c.applyList(south, "south") // which must not choose it
	c.bringBack(south)

	readRecipe(c.T, clusterPage, "| shrink to one |", "\n")
	remove("west", south)
	c.west.process.kill()
	remove("north", south)
	c.north.process.kill()
	c.expectServed()
}

func (c *journalCluster) applyList(m *upMachine, name string) {
	definition := do(c.T, "apply", "--show", "--dir", m.dir)
	do(c.T, m.applying(regexp.MustCompile(`\[.east.\]`).ReplaceAllString(definition, `["`+name+`"]`))...)
}

func (c *journalCluster) repairDisk() {
	c.east.process.kill()
	r := readRecipe(c.T, recoveryPage, "Repair the disk, and", "\n## ")
	awaitCommand(c.T, 0, nil, r.nextOn(c.west)...)
	token := secretFile(c.T, do(c.T, r.nextOn(c.west, "> token", "")...))
	repaired := c.newMachine()
	r.start(repaired, "site-new", "10.0.0.1:7660", repaired.address, "token", token)
	c.expectAwaited(repaired)

	testkit.WriteFile(c.T, filepath.Join(journalDir(repaired, "app"), "journal"), "", 0o600) // a reboot interrupts the copy
	c.restart(repaired)
	c.bringBack(repaired)
	c.restart(repaired)
	c.expectServed()
}

// copyBeforeTheStart needs a choice, but a plugin without data does not.
func (c *journalCluster) copyBeforeTheStart() {
	const site = "[[site]]\nname = 'plain'\none-at-a-time = ['east']\nservice = [{ name = 'plain', path = %q, settings = { root = %q } }]\n"
	do(c.T, c.east.applying(do(c.T, "apply", "--show", "--dir", c.east.dir)+fmt.Sprintf(site, sitePlugin(c.T, "1.0"), readOnlyPage(c.T, "plain")))...)
	plain := destinationIn(c.east.dir, "sites", "plain")
	c.awaitPages(plain, "plain")
	c.expectServed()

	c.east.process.kill()
	awaitCommand(c.T, 0, nil, "cluster", "remove", "east", "--dir", c.west.dir)
	m := c.newMachine()
	for _, site := range journalSites {
		testkit.Check(c.T, os.MkdirAll(journalDir(m, site), 0o700))
		testkit.Check(c.T, os.CopyFS(journalDir(m, site), os.DirFS(journalDir(c.east, site))))
	}
	m.follow("", "--cluster", m.address, "--name", "east", "--join", c.west.invite(1))
	c.awaitPages(plain, "plain")
	c.expectAwaited(m)
	for _, site := range journalSites {
		awaitCommand(c.T, 0, nil, "cluster", "choose", "east", "--destination", site, "--dir", m.dir)
	}
	c.expectServed()
}

func (c *journalCluster) forgetTheRemoval() {
	c.recoverWest()
	c.bringBack(c.join("east", c.west))
}

func (c *journalCluster) recoverWest() {
	c.east.process.kill()
	c.north.process.kill()
	c.west.process.stop()
	do(c.T, readRecipe(c.T, clusterPage, "### Lose the majority", "\n3. ").nextOn(c.west)...)
	c.west.follow("", "--cluster", c.west.address)
}

func (c *journalCluster) loseMajority() {
	c.recoverWest()
	for _, name := range []string{"east", "north"} {
		awaitCommand(c.T, 0, nil, readRecipe(c.T, clusterPage, "It is now a cluster of one.", "\n## ").nextOn(c.west, "NAME", name)...)
	}
	c.join("east", c.west) // which is listed, but must not get the live copy, now or later
	c.bringBack(c.west)

	awaitStatus(c.T, c.west.dir, "up is ready", "west stands in for a lost machine")
	c.restart(c.west)
	c.expectServed()
	c.applyList(c.west, "west")
	c.expectServed()
}

func (c *journalCluster) restoreBackup() {
	backup, passphrase := filepath.Join(c.TempDir(), "site.backup"), secretFile(c.T, "a passphrase for the backup")
	resume := c.pauseJournals()
	defer resume()
	do(c.T, readRecipe(c.T, clusterPage, "## Back up", "    Backed up").nextOn(c.north, "site.backup", backup, "file passphrase", "file "+passphrase)...)
	c.east.process.kill()
	isIncomplete := func() bool { // which needs a leader
		return strings.Contains(try(c.T, "", encrypted(c.T, "backup", filepath.Join(c.TempDir(), "partial"), "--dir", c.north.dir)...).stderr, "site app: machine east may have data")
	}
	testkit.Until(c.T, "a backup to name the machine that is down", isIncomplete)
	c.west.process.kill()
	c.north.process.kill()

	restored := c.newMachine()
	r := readRecipe(c.T, recoveryPage, "By hand, restore", "\n## ")
	out := do(c.T, r.nextOn(restored, "site.backup", backup, "restored", restored.dir, "file passphrase", "file "+passphrase, "10.0.0.4:7660", restored.address)...)
	r.start(restored, "restored", "10.0.0.4:7660", restored.address)

	name := regexp.MustCompile(`is named (\w+)`).FindStringSubmatch(out)[1]
	for _, other := range slices.DeleteFunc([]string{"east", "west"}, func(listed string) bool { return listed == name }) {
		c.join(other, restored)
	}
	resume()
	c.expectServed()
}
