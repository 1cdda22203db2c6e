package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/sample"
)

// A faultyMove is one attempt to move a site, or to back it up or restore it.
type faultyMove struct {
	*dataCluster
	from, to, leader string
	command          *process
	// logged has the length of each machine's log before the command.
	logged map[string]int
}

func (m *faultyMove) hasLogged(name, text string) bool {
	return strings.Contains(m.machines[name].process.log()[m.logged[name]:], text)
}

// moveSteps report whether a move has begun a step.
var moveSteps = []struct {
	name     string
	hasBegun func(*faultyMove) bool
}{
	{"order", func(m *faultyMove) bool { return m.hasLogged(m.leader, "move ordered") }},
	{"copy", func(m *faultyMove) bool {
		return userfile.Exists(m.dataOf(m.to)+".undo") || m.hasLogged(m.from, "draining plugin")
	}},
	{"stop", func(m *faultyMove) bool { return m.hasLogged(m.from, "draining plugin") }},
	{"try", func(m *faultyMove) bool {
		return userfile.Exists(m.dataOf(m.to)+".trial") || m.hasLogged(m.to, "plugin ready")
	}},
	{"recall", func(m *faultyMove) bool { return m.hasLogged(m.to, "plugin ready") }},
	{"commit", func(m *faultyMove) bool { return m.hasLogged(m.leader, "live copy moved") }},
}

// moveFaults each cause a fault, and return once they have repaired it.
var moveFaults = map[string]func(*faultyMove){
	"sender dies":           func(m *faultyMove) { m.crash(m.from) },
	"receiver dies":         func(m *faultyMove) { m.crash(m.to) },
	"leader dies":           func(m *faultyMove) { m.crash(m.leader) },
	"sender hangs":          func(m *faultyMove) { m.hang(m.from) },
	"receiver hangs":        func(m *faultyMove) { m.hang(m.to) },
	"sender's disk fails":   func(m *faultyMove) { m.loseDisk(m.from) },
	"receiver's disk fails": func(m *faultyMove) { m.loseDisk(m.to) },
	"Ctrl-C":                func(m *faultyMove) { m.command.cmd.Process.Signal(syscall.SIGINT) },
}

func (m *faultyMove) crash(name string) {
	m.machines[name].process.kill()
	m.awaitCommand()
	m.start(name)
}

func (m *faultyMove) hang(name string) {
	process := m.machines[name].process.cmd.Process
	process.Signal(syscall.SIGSTOP)
	time.Sleep(12 * time.Second) // longer than a permit, and than a link may be silent
	process.Signal(syscall.SIGCONT)
}

// loseDisk makes a machine's state directory unusable until the command has exited, as if it linked to a lost volume.
func (m *faultyMove) loseDisk(name string) {
	data := m.dataOf(name)
	saved := filepath.Join(m.TempDir(), "volume")
	testkit.Check(m.T, os.Symlink(saved+"/missing/data", data+".link"))
	testkit.Check(m.T, unix.Renameat2(unix.AT_FDCWD, data, unix.AT_FDCWD, data+".link", unix.RENAME_EXCHANGE))
	testkit.Check(m.T, os.Rename(data+".link", saved))
	m.awaitCommand()

	if _, err := os.Readlink(data); err == nil { // otherwise a restore has replaced the link
		testkit.Check(m.T, unix.Renameat2(unix.AT_FDCWD, data, unix.AT_FDCWD, saved, unix.RENAME_EXCHANGE))
	}
}

// awaitCommand returns the command's exit code.
func (m *faultyMove) awaitCommand() int {
	if m.command.cmd.ProcessState == nil {
		_ = waitOrKill(m.command.cmd) // the exit code tells
	}
	return m.command.cmd.ProcessState.ExitCode()
}

// TestFailedMoveLeavesOneLiveCopy causes each fault in each step of a move, at a seeded moment of it. The visitor fails
// the test if any page lacks an acknowledged write.
func TestFailedMoveLeavesOneLiveCopy(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	seed := sample.Seeds(t, 0, 1)[0]
	for name, cause := range moveFaults {
		t.Run(name, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, uint64(len(name))))
			c := newDataCluster(t, "east", "west", "north")
			do(t, c.deploying("east", eagerJournal(t, ""), "")...)
			c.beginWriting()
			for _, step := range moveSteps {
				m := c.prepareFault(random)
				m.command = start(t, c.choosing(m.to, m.leader)...)
				for deadline := time.Now().Add(testkit.WaitLimit()); !step.hasBegun(m); time.Sleep(time.Millisecond) {
					if time.Now().After(deadline) {
						t.Fatalf("step %s has not begun; the command has printed:\n%s", step.name, m.command.log())
					}
				}
				time.Sleep(time.Duration(random.Int64N(int64(20 * time.Millisecond))))
				cause(m)
				code := m.awaitCommand()
				if holder := m.expectOneLiveCopy("step " + step.name); holder == m.leader || (code == 0 && holder != m.to) {
					t.Errorf("step %s: %s serves after the exit code %d of a move to %s", step.name, holder, code, m.to)
				}
			}
		})
	}
}

// eagerJournal returns a journal that has data from its start, before which it runs some shell commands.
func eagerJournal(t *testing.T, commands string) string {
	script := fmt.Sprintf("#!/bin/sh\ncd \"$STATE_DIRECTORY\"\ntouch journal\n%s\nexec %s\n", commands, sitePlugin(t, journalVersion))
	return testkit.TempFile(t, "notes", script, 0o755)
}

// prepareFault changes the site's data, and gives each machine one part: it has the data, it may get it, or it leads.
func (c *dataCluster) prepareFault(random *rand.Rand) *faultyMove {
	from := c.holder("east")
	others := c.others(from)
	at := random.IntN(2)
	m := &faultyMove{dataCluster: c, from: from, to: others[at], leader: others[1-at], logged: map[string]int{}}
	leader := c.machines[m.leader]
	testkit.Until(c.T, m.leader+" leads", func() bool {
		try(c.T, "", "cluster", "transfer", m.leader, "--dir", leader.dir)
		return leader.report().Status.Overview.Leader == m.leader
	})
	c.awaitWhole()
	c.awaitWrites()

	ballast := make([]byte, 16<<20)
	rand.NewChaCha8([32]byte{byte(random.Uint32())}).Read(ballast)
	testkit.WriteFile(c.T, filepath.Join(c.dataOf(from), "ballast"), ballast, 0o600)
	for name, machine := range c.machines {
		m.logged[name] = len(machine.process.log())
	}
	return m
}

// expectOneLiveCopy returns the machine that serves once the command has exited.
func (m *faultyMove) expectOneLiveCopy(moment string) (holder string) {
	m.Helper()
	code := m.awaitCommand()
	m.awaitWhole()
	m.awaitWrites()
	holder = m.holder(m.leader)
	m.Logf("fault at %s, with the data on %s: exit code %d, and %s serves", moment, m.from, code, holder)
	for _, name := range m.others(holder) {
		m.expectStandsBy(name, holder)
	}
	return holder
}

// TestFailedBackupOrRestoreLosesNothing causes the same faults during a backup that another machine fetches, and during
// the restore of the present data. A backup that exits with 0 must have that data.
func TestFailedBackupOrRestoreLosesNothing(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	seed := sample.Seeds(t, 0, 1)[0]
	for name, cause := range moveFaults {
		t.Run(name, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, uint64(len(name))))
			c := newDataCluster(t, "east", "west", "north")
			do(t, c.deploying("east", eagerJournal(t, ""), "")...)
			c.beginWriting()
			for _, attempt := range []func(*faultyMove, func()){(*faultyMove).backUp, (*faultyMove).restore} {
				for _, event := range []string{"stopping", "plugin ready"} {
					m := c.prepareFault(random)
					attempt(m, func() {
						testkit.Until(t, "the log has "+event, func() bool { return m.hasLogged(m.from, event) })
						time.Sleep(time.Duration(random.Int64N(int64(20 * time.Millisecond))))
						cause(m)
					})
					if holder := m.expectOneLiveCopy(event); holder != m.from {
						t.Errorf("%s serves after the fault, want %s", holder, m.from)
					}
				}
			}
		})
	}
}

func (m *faultyMove) backUp(causeFault func()) {
	before := testkit.Must(os.ReadFile(filepath.Join(m.dataOf(m.from), "journal")))
	file := filepath.Join(m.TempDir(), "backup")
	m.command = start(m.T, encrypted(m.T, "backup", file, "--dir", m.machines[m.to].dir)...)
	causeFault()
	if m.awaitCommand() != 0 {
		return
	}

	restored := filepath.Join(m.TempDir(), "restored")
	m.awaitWhole()
	for _, machine := range m.machines { // restore refuses while one responds
		machine.process.cmd.Process.Signal(syscall.SIGSTOP)
		defer machine.process.cmd.Process.Signal(syscall.SIGCONT)
	}
	do(m.T, encrypted(m.T, "restore", file, "--dir", restored, "--address", testkit.ReserveAddr(m.T))...)
	if got, _ := os.ReadFile(filepath.Join(restored, "services/notes/data/journal")); !bytes.HasPrefix(got, before) {
		m.Errorf("journal in a backup that has succeeded = %q, want it to begin with %q", got, before)
	}
}

func (m *faultyMove) restore(causeFault func()) {
	defer m.pauseJournals()() // a restore is meant to drop later writes
	archive, dir := filepath.Join(m.TempDir(), "notes.tar"), m.machines[m.from].dir
	do(m.T, "plugin", "backup", "notes", archive, "--dir", dir)
	m.logged[m.from] = len(m.machines[m.from].process.log())

	m.command = start(m.T, "plugin", "restore", "notes", archive, "--dir", dir)
	causeFault()
	m.awaitCommand()
}

// TestMoveIsRefusedWithoutHarm has a receiver on which the plugin fails, or whose disk does, and data that cannot be carried.
func TestMoveIsRefusedWithoutHarm(t *testing.T) {
	c := newDataCluster(t, "east", "west")
	do(t, c.deploying("east", eagerJournal(t, `[ ! -e ../broken ] || exit 1`), "unconfined = true")...)
	from := c.holder("east")
	to := c.others(from)[0]
	c.expectStandsBy(to, from)
	c.beginWriting()
	expectRefusal := func(reason, spoiled string) {
		t.Helper()
		fails(t, exitFailed, []string{"cannot move site main from " + from, reason}, "", "drain", from, "--dir", c.machines[to].dir)
		testkit.Check(t, os.RemoveAll(spoiled))
		c.awaitWrites()
		c.expectStandsBy(to, from)
		if status := awaitStatus(t, c.machines[from].dir, from+" serves alone"); strings.Contains(status, "undrain") {
			t.Errorf("status after a failed move names a drain:\n%s", status)
		}
	}

	testkit.Check(t, os.Remove(c.dataOf(to)))
	testkit.Check(t, os.Symlink(filepath.Join(t.TempDir(), "unmounted/notes"), c.dataOf(to)))
	expectRefusal("on the receiving machine", c.dataOf(to))

	expectRefusal("fails on the receiving machine", testkit.WriteFile(t, filepath.Join(c.dataOf(to), "../broken"), "", 0o600))

	link := filepath.Join(c.dataOf(from), "uploads")
	testkit.Check(t, os.Symlink(page(t, "an upload"), link))
	expectRefusal("outside the state directory is never carried", link)

	do(t, c.choosing(to, to)...)
	c.awaitWrites()
}
