package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// servesItsFiles makes a plugin serve its state directory.
const servesItsFiles = "settings = { root = '/proc/self/cwd' }"

// notesTable returns the table of a site with a plugin that serves its state directory, and further keys.
func notesTable(site, program, keys string) string {
	return fmt.Sprintf("[[site]]\nname = %q\n%s\n[[site.service]]\nname = 'notes'\npath = %q\n%s\n", site, keys, program, servesItsFiles)
}

// notesService returns the table of such a plugin of the main site.
func notesService(program string) string {
	return fmt.Sprintf("[[service]]\nname = 'notes'\npath = %q\n%s\n", program, servesItsFiles)
}

// via returns a command that runs on a machine.
func (c *dataCluster) via(machine string, args ...string) []string {
	return append(args, "--dir", c.machines[machine].dir)
}

// followAdvice runs a command that must fail, and then the command that its error quotes.
func (c *dataCluster) followAdvice(via, want string, args []string) {
	c.Helper()
	got := try(c.T, "", args...)
	if got.code != exitFailed || !strings.Contains(got.stderr, want) {
		c.Fatalf("onelease %q = %+v, want a failure with %q", args, got, want)
	}
	advice := mustMatch(c.T, `run "onelease ([^"]*)"`, got.stderr)[1]
	do(c.T, c.via(via, strings.Fields(advice)...)...)
}

// gather puts the data of sites on a machine.
func (c *dataCluster) gather(machine string, sites ...string) {
	c.Helper()
	for _, site := range sites {
		awaitCommand(c.T, 0, nil, c.choosing(machine, machine, "--destination", site)...)
	}
}

// splitData gives east and west a part of the main site's data each.
func (c *dataCluster) splitData() {
	program := scriptPlugin(c.T, "notes", "")
	for _, name := range []string{"east", "west"} {
		testkit.WriteFile(c.T, filepath.Join(c.dataOf(name), "index.html"), name, 0o600)
	}
	do(c.T, append(c.deploying("east", program, servesItsFiles+"\nunmanaged-data = true"), "--drop", "page")...)
	do(c.T, c.deploying("east", program, servesItsFiles)...)
	awaitStatus(c.T, c.machines["east"].dir, "the site's data is split over east, west")
}

func TestRemovalKeepsTheData(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	program := scriptPlugin(t, "notes", writesNote)
	do(t, c.machines["east"].applying(notesService(program)+notesTable("wiki", program, ""))...)
	c.gather("west", "main", "wiki")
	testkit.WriteFile(t, filepath.Join(c.dataOf("west"), "index.html"), "saved", 0o600)

	removal := c.via("east", "cluster", "remove", "west")
	fails(t, exitFailed, []string{"has data of site main, wiki", "--drop data"}, "", append(removal, "--force")...)
	fails(t, exitFailed, []string{"has data of site main, wiki"}, "", append(removal, "--role", "balancer")...)
	fails(t, exitFailed, []string{"has data of site wiki:"}, "", append(removal, "--role", "backend", "--destination", "wiki")...)
	fails(t, exitUsage, []string{"the only loss"}, "", append(removal, "--drop", "page")...)
	c.followAdvice("east", "cannot remove west", removal)
	do(t, removal...)
	c.awaitPages(destinationIn(c.machines["east"].dir), "saved")

	c.gather("north", "main", "wiki")
	do(t, c.via("east", "cluster", "remove", "north", "--drop", "data")...)
	awaitStatus(t, c.machines["east"].dir, "waiting for the data that north had")
}

func TestLostMachineNeedsNoFlag(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	do(t, c.machines["east"].applying(notesService(scriptPlugin(t, "notes", writesNote)))...)
	c.gather("west", "main")
	backup := filepath.Join(t.TempDir(), "backup")
	do(t, encrypted(t, c.via("east", "backup", backup)...)...)
	do(t, c.via("east", "drain", "north")...)

	c.machines["west"].process.kill()
	awaitCommand(t, 0, nil, c.via("east", "cluster", "remove", "west")...)

	awaitStatus(t, c.machines["north"].dir, "waiting for the data that west had")
	restoring := encrypted(t, c.via("north", "plugin", "restore", "notes", backup)...)
	c.followAdvice("east", "this machine is drained", restoring)
	awaitCommand(t, 0, []string{"Machine north is chosen"}, restoring...)
	c.awaitPages(destinationIn(c.machines["east"].dir), "first")
}

func TestDrainHidesNoPartOfSplitData(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	c.splitData()
	awaitStatus(t, c.machines["north"].dir, "up is ready", "stands by, since only other machines have")
	drain := c.via("east", "drain", "west")

	fails(t, exitFailed, []string{"its part of the data of site main", "add --drop data"}, "", drain...)
	fails(t, exitFailed, []string{"has data of site main"}, "", c.via("east", "cluster", "remove", "west")...)
	do(t, c.via("east", "drain", "north")...)
	do(t, c.via("east", "undrain", "north")...)
	do(t, append(drain, "--drop", "data")...)

	choice := c.choosing("west", "east", "--drop", "data")
	c.followAdvice("east", "the backend is drained", choice)
	do(t, choice...)
	c.awaitPages(destinationIn(c.machines["east"].dir), "west")
}

// TestDrainChecksAllSitesFirst has sites that prevent a drain, after one that could move.
func TestDrainChecksAllSitesFirst(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	east, program := c.machines["east"], scriptPlugin(t, "notes", writesNote)
	definition := notesService(program) + notesTable("wiki", program, "")
	pinned := "[[site]]\nname = 'chat'\none-at-a-time = ['east']\nservice = [{ builtin = 'echo' }]\n"
	do(t, east.applying(definition+pinned)...)
	c.gather("east", "main", "wiki", "chat")
	expectRefusal := func(reason string) {
		t.Helper()
		got := try(t, "", c.via("east", "drain", "east")...)
		if got.code != exitFailed || !strings.Contains(got.stderr, reason) || strings.Contains(got.stderr, "Moving") {
			t.Fatalf("drain = %+v, want a refusal with %q, and no move", got, reason)
		}
	}

	expectRefusal("site chat, whose one-at-a-time lists east")
	do(t, east.applying(definition+strings.Replace(pinned, "'east'", "'east', 'west'", 1))...)

	link, uploads := filepath.Join(east.dir, "sites/wiki/services/notes/data/uploads"), t.TempDir()
	testkit.WriteFile(t, filepath.Join(uploads, "photo"), "photo", 0o600)
	testkit.Check(t, os.Symlink(uploads, link))
	expectRefusal("cannot move site wiki from east")

	testkit.Check(t, os.Remove(link))
	wantInOutput(t, do(t, c.via("east", "drain", "east")...), "Site main has moved", "Site wiki has moved")
}

// TestDrainTriesEachTarget has a plugin that fails on the preferred target.
func TestDrainTriesEachTarget(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	program := scriptPlugin(t, "notes", c.failsOn("west")+writesNote)
	do(t, c.machines["east"].applying("one-at-a-time = ['east', 'west', 'north']\n"+notesService(program))...)
	c.gather("east", "main")

	got := try(t, "", c.via("east", "drain", "east")...)
	wantInOutput(t, got.stderr, "The move to west has failed", "from east to north")
	wantInOutput(t, got.stdout, "Site main has moved to north", "Machine east is draining")
	if strings.Contains(got.stdout, "No data") {
		t.Errorf("output of the drain = %q, want no move without data", got.stdout)
	}

	fails(t, exitFailed, []string{"cannot move site main from north", "fails on the receiving machine"}, "", c.via("east", "drain", "north")...)
	c.awaitPages(destinationIn(c.machines["east"].dir), "first")
}

// failsOn returns a line for scriptPlugin that exits on one machine.
func (c *dataCluster) failsOn(machine string) string {
	return fmt.Sprintf("case $STATE_DIRECTORY in %s/*) exit 1;; esac\n", c.machines[machine].dir)
}

func TestDrainNamesProxiedSites(t *testing.T) {
	c := newDataCluster(t, "east", "west")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "forum") }))
	defer server.Close()
	proxy := func(table string, port int) string {
		return fmt.Sprintf("[[%s]]\nname = 'forum'\nbuiltin = 'proxy'\nsettings = { port = %d, target = %q }\n", table, port, server.URL)
	}
	const list = "one-at-a-time = ['east', 'west']\n"
	mixed := notesTable("mixed", scriptPlugin(t, "notes", writesNote), list) + proxy("site.service", 8080)
	shared := "[[site]]\nname = 'shared'\n" + proxy("site.service", 80)
	do(t, c.machines["east"].applying(list+proxy("service", 80)+mixed+shared)...)
	c.gather("east", "main", "mixed")
	awaitStatus(t, c.machines["west"].dir, "up is ready")

	got := try(t, "", c.via("east", "drain", "east")...)
	wantInOutput(t, got.stdout, "Site main moves to another machine", "No data goes with it", "Site mixed has moved")
	wantInOutput(t, got.stderr, "the data of the program behind service forum has not moved")
	if strings.Contains(got.stdout, "shared") {
		t.Errorf("output of the drain = %q, want no line for a site that all machines serve", got.stdout)
	}
}

// TestDataAvoidsADrainedMachine runs each command on the drained machine.
func TestDataAvoidsADrainedMachine(t *testing.T) {
	c := newDataCluster(t, "east", "west")
	east, program := c.machines["east"], scriptPlugin(t, "notes", writesNote)
	home := destinationIn(east.dir)
	do(t, c.via("east", "drain", "east")...)

	expectNoPlan(t, "east would have a site's data, but is drained", east.applying("one-at-a-time = ['east']\n"+notesService(program)))
	definition := notesService(program) + notesTable("wiki", program, "")
	do(t, east.applying(definition)...)
	c.awaitPages(home, "first")
	c.awaitPages(destinationIn(east.dir, "sites", "wiki"), "first")

	testkit.WriteFile(t, filepath.Join(c.dataOf("west"), "index.html"), "saved", 0o600)
	backup := filepath.Join(t.TempDir(), "backup")
	do(t, encrypted(t, c.via("west", "backup", backup)...)...)
	east.lose()
	c.machines["west"].lose()

	restored := newUpMachine(t, edgeTable("edge", c.a), "")
	do(t, encrypted(t, "restore", backup, "--dir", restored.dir, "--address", restored.address, "--name", "east")...)
	restored.follow("", "--cluster", restored.address)
	c.awaitPages(home, "saved")
	if status := try(t, "", "status", "--all", "--dir", restored.dir).stdout; strings.Contains(status, "undrain") {
		t.Errorf("status after the restore = %s\nwant no drain", status)
	}
}

// TestDrainedMachineHasTheFiles deploys a plugin for which only a drained machine has files.
func TestDrainedMachineHasTheFiles(t *testing.T) {
	c := newDataCluster(t, "east", "west")
	program := scriptPlugin(t, "notes", "")
	testkit.WriteFile(t, filepath.Join(c.dataOf("west"), "index.html"), "saved", 0o600)
	do(t, c.via("east", "drain", "west")...)
	managed := c.deploying("east", program, servesItsFiles)
	expectNoPlan(t, "west would have a site's data, but is drained", managed)

	do(t, append(c.deploying("east", program, servesItsFiles+"\nunmanaged-data = true"), "--drop", "page")...)
	c.followAdvice("east", "is drained", managed)
	do(t, managed...)
	c.awaitPages(destinationIn(c.machines["east"].dir), "saved")
}

// TestBackupNeedsTheRunningProgram has a revision whose program does not start on the machine that gets the site.
func TestBackupNeedsTheRunningProgram(t *testing.T) {
	c := newDataCluster(t, "east", "west")
	east := c.machines["east"]
	backingUp := func(via string) []string {
		return encrypted(t, c.via(via, "backup", filepath.Join(t.TempDir(), "backup"))...)
	}
	do(t, east.applying(notesService(scriptPlugin(t, "notes", writesNote)))...)
	c.gather("west", "main")
	c.gather("east", "main")
	do(t, east.applying(notesService(scriptPlugin(t, "notes", c.failsOn("west"))))...)
	do(t, backingUp("west")...)

	do(t, c.choosing("west", "east", "--drop", "data")...)
	c.awaitPages(destinationIn(east.dir), "first")
	wantGaps(t, []string{"site main: service notes: the backup lacks the program that west runs"}, backingUp("east")...)
	wantGaps(t, []string{"lacks the program that this machine runs", "apply --rollback"}, backingUp("west")...)

	do(t, c.via("east", "apply", "--rollback", "--yes")...)
	do(t, backingUp("east")...)
}

// TestReloadOnADrainedMachine has plugins in the machines' own files, whose next versions have data.
func TestReloadOnADrainedMachine(t *testing.T) {
	c := &dataCluster{edgeWorld: newEdgeWorld(t), machines: map[string]*upMachine{}}
	stateless, withData := scriptPlugin(t, "notes", "cd "+page(t, "home")), scriptPlugin(t, "notes", writesNote)
	install := func(path, program string) {
		testkit.WriteFile(t, path+".new", string(testkit.Must(os.ReadFile(program))), 0o755)
		testkit.Check(t, os.Rename(path+".new", path))
	}
	notes, wiki := filepath.Join(t.TempDir(), "notes"), filepath.Join(t.TempDir(), "wiki")
	install(notes, stateless)
	install(wiki, stateless)
	definition := notesService(notes) + notesTable("wiki", wiki, "")
	for _, name := range []string{"east", "west"} {
		m := newUpMachine(t, edgeTable("edge", edgetest.Start(t, c.network.Network, "edge-"+name)), "")
		c.machines[name] = m
		args := []string{"--cluster", m.address, "--name", name}
		if name != "east" {
			args = append(args, "--join", c.machines["east"].invite(1))
		}
		m.follow(definition, args...)
	}
	for _, m := range c.machines {
		awaitStatus(t, m.dir, "up is ready", "All is well")
	}
	east := c.machines["east"]
	awaitCommand(t, 0, nil, c.via("east", "drain", "east")...)
	do(t, c.via("east", "plugin", "reload", "main/notes")...)

	install(notes, withData)
	do(t, c.via("east", "plugin", "reload", "main/notes", "--cluster")...)
	c.awaitPages(destinationIn(east.dir), "first")

	install(wiki, withData)
	c.followAdvice("east", "east has data of site wiki, but is drained", c.via("east", "plugin", "reload", "wiki/notes"))
	c.awaitPages(destinationIn(east.dir, "sites", "wiki"), "first")
}
