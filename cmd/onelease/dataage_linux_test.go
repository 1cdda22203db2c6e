package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// data describes the data of the machine's only site.
func (m *upMachine) data() admin.SiteData {
	all := decode[admin.Report](m.t, try(m.t, "", "status", "--dir", m.dir, "--json").stdout).Data
	if len(all) == 0 {
		return admin.SiteData{}
	}
	return all[0]
}

// TestSingleMachineShowsItsLastBackup has two plugins, so that the archive of one is no backup of the site.
func TestSingleMachineShowsItsLastBackup(t *testing.T) {
	m := newUpMachine(t, edgeTable("edge", newEdgeWorld(t).a), "")
	m.follow("", "--echo")
	awaitStatus(t, m.dir, "up is ready")
	if got := m.data(); got.Place != "" {
		t.Errorf("data of a site without any = %+v, want none", got)
	}

	service := func(name, port string) string {
		return "[[service]]\nname = '" + name + "'\npath = '" + scriptPlugin(t, name, writesNote) + "'\nsettings = { root = '/proc/self/cwd', port = " + port + " }\n"
	}
	do(t, m.applying(service("notes", "80")+service("wiki", "81"))...)
	awaitStatus(t, m.dir, "Data         main: on this machine\n", "last backup: none")

	dir := t.TempDir()
	fails(t, exitFailed, nil, "", "plugin", "backup", "wiki", filepath.Join(dir, "missing/wiki.tar"), "--dir", m.dir)
	do(t, "plugin", "backup", "notes", filepath.Join(dir, "notes.tar"), "--dir", m.dir)
	if got := m.data(); got.LastBackup != nil {
		t.Errorf("last backup without the wiki's data = %v, want none", got.LastBackup)
	}
	do(t, "plugin", "backup", "wiki", filepath.Join(dir, "wiki.tar"), "--dir", m.dir)
	if got := m.data(); got.LastBackup == nil {
		t.Errorf("data after a backup of both plugins = %+v, want its time", got)
	}

	backup := filepath.Join(dir, "backup")
	do(t, encrypted(t, "backup", backup, "--dir", m.dir)...)
	m.lose()
	wantInOutput(t, do(t, encrypted(t, "restore", backup, "--dir", m.dir)...), "The data for main/wiki is from the backup of 20", "was last written at 20")
	m.follow("")
	awaitStatus(t, m.dir, "last backup: 20")
}

// TestEveryCopyShowsItsAge moves a site, loses its machine, and returns to the copy that the move has left.
func TestEveryCopyShowsItsAge(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	do(t, c.deploying("east", scriptPlugin(t, "notes", writesNote), "settings = { root = '/proc/self/cwd' }")...)
	first := c.holder("east")
	second, third := c.others(first)[0], c.others(first)[1]
	written := time.Date(2020, 2, 3, 4, 5, 6, 0, time.UTC)

	do(t, encrypted(t, "backup", filepath.Join(t.TempDir(), "backup"), "--dir", c.machines[second].dir)...)
	awaitStatus(t, c.machines[third].dir, "last backup: 20")
	do(t, c.choosing(second, first)...)
	testkit.Check(t, os.Chtimes(filepath.Join(c.dataOf(first), "index.html"), written, written))
	awaitStatus(t, c.machines[third].dir, "on "+second+"; copies on "+first+" (outdated, last written 2020-02-03 04:05:06 UTC")

	c.machines[second].process.kill()
	awaitStatus(t, c.machines[third].dir, "waiting for "+second)
	if status := try(t, "", c.via(third, "status")...).stdout; strings.Contains(status, "cluster remove") {
		t.Errorf("the status advises to remove the machine with the data:\n%s", status)
	}
	do(t, c.via(third, "cluster", "remove", second)...)
	awaitStatus(t, c.machines[first].dir, "data is awaited")
	wantInOutput(t, do(t, c.choosing(first, third, "--drop", "data")...), "The data that it serves was last written at 2020-02-03 04:05:06 UTC")

	// Neither the wait nor the start after it is a failure, from which a service would have to recover.
	for _, name := range []string{first, third} {
		m := c.machines[name]
		awaitStatus(t, m.dir, "Verdict      All is well", "last backup: 20")
		if slices.ContainsFunc(m.events(), func(e admin.Incident) bool { return strings.Contains(e.Text, "recovered") }) {
			t.Errorf("events of %s = %+v, want no recovery", name, m.events())
		}
	}
}

// TestFailedMoveIsAnEvent has a plugin that does not start on the data in another directory.
func TestFailedMoveIsAnEvent(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	const staysHome = `cd "$STATE_DIRECTORY"; [ -e home ] || pwd >home; [ "$(cat home)" = "$(pwd)" ] || exit 1`
	do(t, c.deploying("east", scriptPlugin(t, "notes", staysHome), "settings = { root = '/proc/self/cwd' }")...)
	from := c.holder("east")
	to := c.others(from)[0]

	fails(t, exitFailed, nil, "", c.choosing(to, from)...)
	for name, m := range c.machines {
		testkit.Until(t, name+" lists the failed move", func() bool { return m.hasEvent("The move from " + from + " to " + to + " failed: ") })
	}
}

// TestFailedBackupIsAnEvent has data that still awaits its restore after a failed release.
func TestFailedBackupIsAnEvent(t *testing.T) {
	c := newDataCluster(t, "east", "west")
	do(t, c.deploying("east", scriptPlugin(t, "notes", writesNote), servesItsFiles)...)
	holder := c.holder("east")
	testkit.Check(t, os.Mkdir(c.dataOf(holder)+".undo", 0o700))

	if got := try(t, "", encrypted(t, c.via(holder, "backup", filepath.Join(t.TempDir(), "backup"))...)...); got.code == 0 {
		t.Fatalf("backup = %+v, want a failure", got)
	}
	m := c.machines[holder]
	testkit.Until(t, holder+" lists the failed backup", func() bool { return m.hasEvent("The backup of notes failed: ") })
	if last := m.data().LastBackup; last != nil {
		t.Errorf("last backup = %v, want none", last)
	}
}

// TestStalledTakeoverIsAnOutage has a plugin that does not begin to serve on the copies.
func TestStalledTakeoverIsAnOutage(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for over a minute
	c := newDataCluster(t, "east", "west", "north")
	do(t, c.deploying("east", eagerJournal(t, startsOnceReleased), "replicate-data = true")...)
	awaitStatus(t, c.machines["east"].dir, "tolerates the loss of any one machine")
	holder := c.machines["east"].data().Machine
	testkit.WriteFile(t, filepath.Join(c.dataOf(holder), "hold"), "", 0o600)
	testkit.Until(t, "a reply shows that the copies have that file", func() bool { return c.isServed(15 * time.Second) })

	c.machines[holder].process.kill()
	m := c.machines[c.others(holder)[0]]
	awaitStatus(t, m.dir, "Paused for a takeover")
	time.Sleep(time.Minute)
	awaitStatus(t, m.dir, "Not serving")
	testkit.Until(t, "the events have the outage", func() bool { return m.hasEvent("Not serving") })
}
