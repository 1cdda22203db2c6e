package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/raftstate/replica"
	"github.com/onelease/onelease/test/testkit"
)

// These tests follow a site with replicate-data through its events. The visitors' history fails them if a write is lost.

// expectHolder waits until the site is protected, and checks its holder.
func (s *replicaSite) expectHolder(want string) {
	s.Helper()
	if got := s.awaitProtection(); got != want {
		s.Fatalf("holder = %s, want %s", got, want)
	}
}

// expectUndisturbed runs an event during which no plugin may start, and no machine take the data over.
func (s *replicaSite) expectUndisturbed(name string, event func()) {
	s.Helper()
	count := func() int { return s.countLogged("plugin ready") + s.countLogged("this machine holds") }
	before := count()
	s.history.measure(name, event)
	if got := count() - before; got != 0 {
		s.Errorf("starts and takeovers during %s = %d, want 0", name, got)
	}
}

// loseHolder kills the holder, and returns the next one once the lost machine is back.
func (s *replicaSite) loseHolder(holder string) string {
	s.Helper()
	defer s.logStatuses()
	s.history.measure("loss of the holder", s.machines[holder].process.kill)
	s.start(holder)
	return s.awaitProtection()
}

// endVisits judges the history before an event that is meant to drop writes, and returns the entries.
func (s *replicaSite) endVisits() []string {
	s.history.finish()
	s.awaitWrites = func() {}
	return s.entries()
}

func (s *replicaSite) entries() []string {
	s.Helper()
	defer s.logStatuses()
	entries, ok := s.newVisitor()("")
	if !ok {
		s.Fatal("a visitor has got no page")
	}
	return entries
}

func (s *replicaSite) expectExactly(want []string) {
	s.Helper()
	if got := s.entries(); !slices.Equal(got, want) {
		s.Errorf("entries = %q, want %q", got, want)
	}
}

func TestReplicationIsOneLine(t *testing.T) {
	s := newJournalSite(t, "east", "west", "north")
	for range 2 {
		s.history.measure("turning it on", func() {
			do(t, s.releasing("west", "1", true)...)
			s.awaitProtection()
		})
		holder := s.loseHolder(s.awaitProtection())

		s.expectUndisturbed("turning it off", func() {
			do(t, s.releasing("north", "1", false)...)
			s.awaitDissolution()
		})
		for name := range s.machines {
			s.awaitNoWarning(name)
		}
		s.expectNoUnmerged()

		s.machines[holder].process.kill()
		s.start(holder)
		s.awaitWhole()
		s.awaitWrites()
	}
}

func TestReplicatedSiteGrows(t *testing.T) {
	s := newJournalSite(t, "east")
	east := s.machines["east"]
	do(t, s.releasing("east", "1", true)...)
	s.awaitReplicas("would not survive the loss of east, since a takeover needs three machines with a copy; current copies: east")
	east.process.kill()
	s.start("east")
	s.awaitWrites()

	s.add("west", "--join", east.invite(1))
	s.awaitReplicas("would not survive the loss of east.*current copies: east, west")
	s.history.measure("choice among two", func() { do(t, s.choosing("west", "east")...) })
	s.awaitReplicas("would not survive the loss of west.*current copies: east, west")

	s.machines["west"].process.kill()
	time.Sleep(20 * time.Second) // longer than an election and a permit
	if got := strings.Count(east.process.log(), "this machine holds"); got != 1 {
		t.Errorf("tenures of east = %d, want 1, and no takeover among two", got)
	}
	s.start("west")
	s.awaitWhole()
	s.awaitWrites()

	s.add("north", "--join", east.invite(1))
	s.expectHolder("west")
	s.loseHolder("west")
	s.expectNoUnmerged()
}

func TestReplicatedSiteMovesOnRequest(t *testing.T) {
	s, first := newReplicaSite(t)
	second := s.others(first)[0]
	s.history.measure("choice", func() { do(t, s.choosing(second, first)...) })
	s.expectHolder(second)

	s.history.measure("drain", func() { wantInOutput(t, do(t, s.via(first, "drain", second)...), "has moved to") })
	third := s.awaitProtection()
	do(t, s.via(first, "undrain", second)...)
	s.expectHolder(third)

	s.history.measure("SIGTERM", s.machines[third].process.stop)
	wantInOutput(t, s.machines[third].process.log(), "passing the replicated data on")
	s.start(third)
	holder := s.awaitProtection()
	if third == second || holder == third {
		t.Errorf("holders = %s, %s and %s, want a change at the drain and at the stop", second, third, holder)
	}

	fails(t, exitFailed, []string{"--drop data"}, "", s.via(first, "cluster", "remove", holder)...)
	s.add("south", "--join", s.machines[first].invite(1))
	awaitStatus(t, s.machines["south"].dir, "up is ready", "machines: 4 of 4 up")
	fails(t, exitFailed, []string{"south has no copy"}, "", s.choosing("south", first)...)

	removed := s.others(holder)[0]
	s.machines[removed].process.kill()
	delete(s.machines, removed)
	awaitCommand(t, 0, nil, s.via(holder, "cluster", "remove", removed)...)
	s.awaitReplicas("would survive the loss of " + holder + "; current copies: .*south")
	s.loseHolder(holder)
	s.expectNoUnmerged()
}

func TestPausesCauseNoTakeover(t *testing.T) {
	s, holder := newReplicaSite(t)
	for range 2 {
		for name, m := range s.machines {
			s.expectUndisturbed(fmt.Sprintf("a pause of %s, with the data on %s", name, holder), func() {
				m.process.cmd.Process.Signal(syscall.SIGSTOP)
				time.Sleep(5 * time.Second)
				m.process.cmd.Process.Signal(syscall.SIGCONT)
				s.expectHolder(holder)
			})
		}
	}
}

func TestReplicatedReleases(t *testing.T) {
	s, holder := newReplicaSite(t)
	expectRelease := func(want string) {
		t.Helper()
		if got := s.fileOn(holder, "release"); got != want {
			t.Errorf("release in the data on %s = %q, want %q", holder, got, want)
		}
	}

	tenures := s.countLogged("this machine holds")
	s.history.measure("release", func() { do(t, s.releasing("west", "2", true)...) })
	expectRelease("2")
	s.history.measure("refused release", func() { failsAfterPlan(t, exitFailed, "was reverted", s.releasing("west", refusedRelease, true)) })
	expectRelease("2")
	s.expectHolder(holder)
	if got := s.countLogged("this machine holds") - tenures; got != 0 {
		t.Errorf("takeovers during the releases = %d, want 0", got)
	}

	holder = s.loseHolder(holder)
	do(t, s.releasing("west", "3", true)...)
	s.history.measure("rollback", func() { do(t, s.via("north", "apply", "--rollback", "--yes")...) })
	expectRelease("2")
	holder = s.loseHolder(holder)
	expectRelease("2")
}

// interruptAt starts a command, and causes a fault as soon as a machine logs a text. It returns the command's result.
func (s *replicaSite) interruptAt(machine, text string, args []string, fault func()) (output string, err error) {
	s.Helper()
	process := s.machines[machine].process
	logged := len(process.log())
	command := start(s.T, args...)
	for deadline := time.Now().Add(testkit.HangLimit); !strings.Contains(process.log()[logged:], text); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.Fatalf("%s has not logged %q; the command has printed:\n%s", machine, text, command.log())
		}
	}

	fault()
	err = waitOrKill(command.cmd)
	return command.log(), err
}

// TestLossInATrialReverts has a holder that returns before the deployment would miss it, and one that does not.
func TestLossInATrialReverts(t *testing.T) {
	s, holder := newReplicaSite(t)
	do(t, s.releasing("west", "2", true)...)
	awaitSuccessor := func() {
		before := s.countLogged("this machine holds")
		s.await("another machine holds the data", func() bool { return s.countLogged("this machine holds") > before })
	}
	pause := func() {
		process := s.machines[holder].process.cmd.Process
		process.Signal(syscall.SIGSTOP)
		awaitSuccessor()
		process.Signal(syscall.SIGCONT)
	}

	var lost string
	for _, loss := range []struct {
		name       string
		isRollback bool
		fault      func()
	}{
		{"pause in a release", false, pause},
		{"cut in a release", false, func() { s.cutOff(holder, awaitSuccessor) }},
		{"power cut in a rollback", true, func() { s.machines[holder].process.kill() }},
	} {
		via := s.others(holder)[0]
		lost = holder
		args := s.releasing(via, "3", true)
		if loss.isRollback {
			args = s.via(via, "apply", "--rollback", "--yes")
		}
		s.history.measure(loss.name, func() {
			output, err := s.interruptAt(holder, "the new version is starting", args, loss.fault)
			if err == nil || !strings.Contains(output, "the replicated data") { // rather than the timeout for an absent machine
				t.Errorf("%s: apply = %v, %q; want a revert because of the takeover", loss.name, err, output)
			}
		})

		s.startAll()
		s.awaitWhole()
		holder = s.awaitProtection()
		s.await("release 2 runs after the "+loss.name, func() bool { return s.fileOn(holder, "release") == "2" })
	}

	do(t, s.choosing(lost, holder)...) // it has the remains of its trial
	s.expectHolder(lost)
	s.expectNoUnmerged()
}

// TestLossInARestore expects all of the data from before the restore, or all of the archive's.
func TestLossInARestore(t *testing.T) {
	s, holder := newReplicaSite(t)
	saved := s.endVisits()
	archive := filepath.Join(t.TempDir(), "notes.tar")
	do(t, s.via(holder, "plugin", "backup", "notes", archive)...)

	for _, step := range []string{"plugin may not overlap", "the new version is starting", "the new version is on trial", "release committed"} {
		s.post(strings.ReplaceAll(step, " ", "-"))
		before := s.entries()
		_, err := s.interruptAt(holder, step, s.via(holder, "plugin", "restore", "notes", archive), s.machines[holder].process.kill)

		after := s.entries()
		isUndone := err != nil && slices.Equal(after, before)
		if !isUndone && !slices.Equal(after, saved) {
			t.Errorf("entries after a loss at %q = %q, and the command's error is %v; want the archive's %q, or %q after an error", step, after, err, saved, before)
		}
		s.start(holder)
		holder = s.awaitProtection()
		s.expectExactly(after)
	}
}

// TestStatusOfAReplicatedSite follows the first copy, a restore, and the loss of the majority.
func TestStatusOfAReplicatedSite(t *testing.T) {
	s, holder := newReplicaSite(t)
	s.endVisits()
	archive := filepath.Join(t.TempDir(), "notes.tar")
	do(t, s.via(holder, "plugin", "backup", "notes", archive)...)
	do(t, s.via(holder, "plugin", "restore", "notes", archive)...)
	if m := s.machines[holder]; !m.hasEvent("Paused for a restore") || m.hasEvent("Paused for a takeover") {
		t.Errorf("events = %+v, want a restore, and no takeover", m.events())
	}

	posted := time.Now().Truncate(time.Second)
	s.post("last")
	time.Sleep(2 * time.Second) // each member gets the last write
	name := s.others(holder)[0]
	for _, other := range s.others(name) {
		s.machines[other].process.kill()
	}
	ownCopy := regexp.MustCompile(name + ` \(may lag, last written (.+?) UTC`)
	var match []string
	s.await("the survivor shows its copy", func() bool {
		match = ownCopy.FindStringSubmatch(try(t, "", s.via(name, "status")...).stdout)
		return match != nil
	})
	if written := testkit.Must(time.Parse(time.DateTime, match[1])); written.Before(posted) {
		t.Errorf("the survivor's copy is dated %v, want the last write's %v", written, posted)
	}
}

func TestReplicatedBackupsAndRestores(t *testing.T) {
	s, holder := newReplicaSite(t)
	archive := filepath.Join(t.TempDir(), "notes.tar")
	s.expectUndisturbed("backups", func() {
		do(t, s.via(holder, "plugin", "backup", "notes", filepath.Join(t.TempDir(), "notes.tar"))...)
		do(t, s.backingUp(holder)...)
		do(t, s.backingUp(s.others(holder)[0])...)
	})

	saved := s.endVisits()
	backup := s.backingUp(s.others(holder)[0])
	do(t, backup...)
	do(t, s.via(holder, "plugin", "backup", "notes", archive)...)
	s.post("later")

	// Each command has reported its success, so the loss of its machine must not undo it.
	for _, args := range [][]string{{"restore", "notes", archive}, {"exec", "notes", "--", "sh", "-c", "echo admin >tool"}} {
		do(t, append([]string{"plugin", args[0], "--dir", s.machines[holder].dir}, args[1:]...)...)
		s.machines[holder].process.kill()
		s.expectExactly(saved)
		s.start(holder)
		holder = s.awaitProtection()
	}
	if got := s.fileOn(holder, "tool"); got != "admin" {
		t.Errorf("file of plugin exec after a takeover = %q, want admin", got)
	}

	s.post("lost")
	for _, m := range s.machines {
		m.lose()
	}
	s.machines = map[string]*upMachine{"east": newUpMachine(t, edgeTable("edge", s.a), "")}
	east := s.machines["east"]
	do(t, encrypted(t, "restore", backup[1], "--dir", east.dir, "--address", east.address, "--name", "east")...)
	east.follow("", "--cluster", east.address)
	s.expectExactly(saved)
	s.awaitReplicas("would not survive the loss of east.*current copies: east")
	s.post("restored")
}

// TestReplicatedSiteLosesItsMajority has five machines, so that the balancers keep theirs.
func TestReplicatedSiteLosesItsMajority(t *testing.T) {
	begin := func(t *testing.T) (s *replicaSite, survivor string, lost []string) {
		s, holder := newReplicaSite(t)
		survivor, lost = s.others(holder)[0], []string{holder, s.others(holder)[1]}
		for _, name := range []string{"south", "centre"} {
			s.add(name, "--join", s.machines[holder].invite(1))
		}
		s.awaitWhole()
		s.expectHolder(holder)
		return s, survivor, lost
	}
	lose := func(s *replicaSite, survivor string, lost []string) {
		time.Sleep(2 * time.Second) // the survivor gets the last write
		for _, name := range lost {
			s.machines[name].process.kill()
		}
		awaitStatus(s.T, s.machines[survivor].dir, "the replicated data has no holder", "cluster choose MACHINE --drop data")
	}

	t.Run("choose", func(t *testing.T) {
		s, survivor, lost := begin(t)
		fails(t, exitFailed, []string{"nothing has to be dropped"}, "", s.choosing(survivor, survivor, "--drop", "data")...)
		entries := s.endVisits()
		lose(s, survivor, lost)
		fails(t, exitFailed, []string{survivor + " has the writes until", "south has no copy", "--drop data"}, "", s.choosing(survivor, "south")...)
		do(t, s.choosing(survivor, "south", "--drop", "data")...)
		s.expectExactly(entries)
		s.post("later")

		s.startAll()
		s.expectHolder(survivor)
		for _, name := range lost {
			s.await(name+" keeps its copy", func() bool { return len(s.unmergedOn(name)) > 0 })
		}
		s.machines[survivor].process.kill()
		s.expectExactly(append(entries, "later"))
	})
	t.Run("restore", func(t *testing.T) {
		s, survivor, lost := begin(t)
		entries := s.endVisits()
		backup := s.backingUp(survivor)
		do(t, backup...)
		s.post("later")
		lose(s, survivor, lost)
		for _, name := range lost {
			awaitCommand(t, 0, nil, s.via(survivor, "cluster", "remove", name)...)
		}
		do(t, encrypted(t, s.via(survivor, "plugin", "restore", "notes", backup[1])...)...)
		s.expectExactly(entries)
		s.expectHolder(survivor)
	})
}

func TestReplicatedSiteAfterARecovery(t *testing.T) {
	s, holder := newReplicaSite(t)
	entries := s.endVisits()
	time.Sleep(2 * time.Second) // each member gets the last write
	survivor := s.others(holder)[0]
	for _, name := range s.others(survivor) {
		s.machines[name].process.kill()
	}
	m := s.machines[survivor]
	m.process.stop()
	do(t, s.via(survivor, "cluster", "recover")...)
	s.start(survivor)

	awaitStatus(t, m.dir, "the replicated data has no holder", "cluster choose MACHINE --drop data")
	for _, name := range s.others(survivor) {
		awaitCommand(t, 0, nil, s.via(survivor, "cluster", "remove", name)...)
	}
	do(t, s.choosing(survivor, survivor, "--drop", "data")...)
	s.expectExactly(entries)
	s.awaitReplicas("would not survive the loss of " + survivor + ".*current copies: " + survivor)
}

func TestCheckoutKeepsAnOperatorsEdit(t *testing.T) {
	s := newJournalSite(t, "east")
	do(t, s.releasing("east", "1", true)...)
	restart := func(meanwhile func()) {
		s.awaitReplicas("current copies: east")
		s.machines["east"].process.stop()
		meanwhile()
		s.start("east")
		s.awaitWrites()
	}

	restart(func() {})
	s.expectNoUnmerged()

	restart(func() { testkit.WriteFile(t, filepath.Join(s.dataOf("east"), "journal"), "edited\n", 0o600) })
	kept := s.unmergedOn("east")
	if len(kept) != 1 || string(testkit.Must(os.ReadFile(kept[0]+"/journal"))) != "edited\n" {
		t.Fatalf("unmerged copies = %q, want one with the edit", kept)
	}
	awaitStatus(t, s.machines["east"].dir, kept[0])

	s.history.measure("loss of the state directory", func() { testkit.Check(t, os.Rename(s.dataOf("east"), t.TempDir()+"/data")) })
}

func TestApplyRefusesWhatReplicationCannotCover(t *testing.T) {
	s := newJournalSite(t, "east", "west")
	holder := s.holder("east")
	expectRefusal := func(keys string, texts ...string) {
		t.Helper()
		got := try(t, "", s.deploying(s.others(holder)[0], s.program, "replicate-data = true\n"+keys)...)
		if got.code == 0 || strings.Contains(got.stdout, "Deploying") {
			t.Fatalf("apply = %+v, want a refusal", got)
		}
		wantInOutput(t, got.stderr, texts...)
	}

	database := testkit.TempFile(t, "notes.db", "data", 0o600)
	expectRefusal(fmt.Sprintf("env = { RELEASE = '1', DATABASE = %q }", database), "replicate-data cannot cover", database)
	expectRefusal(fmt.Sprintf("[[service]]\nname = 'other'\npath = %q", s.program), "the files of service other would stay behind")

	large := testkit.Must(os.Create(filepath.Join(s.dataOf(holder), "large")))
	ones := bytes.Repeat([]byte{1}, 1<<20)
	for range replica.MaxBytes>>20 + 1 {
		testkit.Must(large.Write(ones))
	}
	expectRefusal("env = { RELEASE = '1' }", "has 2049 MiB", "exceeds 2 GiB")
	testkit.Check(t, errors.Join(large.Close(), os.Remove(large.Name())))

	for i := range replica.MaxNames {
		testkit.Check(t, os.WriteFile(filepath.Join(s.dataOf(holder), fmt.Sprint(i)), nil, 0o600))
	}
	expectRefusal("env = { RELEASE = '1' }", "exceeds 2 GiB or 50,000 names")
	s.awaitDissolution()
}

// A file that Onelease may not read has the same effect as this foreign writer, but root may read any.
func TestStatusKnowsThatRepliesAreHeld(t *testing.T) {
	s, holder := newReplicaSite(t)
	file := testkit.Must(os.Create(filepath.Join(s.dataOf(holder), "foreign")))
	testkit.Check(t, file.Truncate(64<<20)) // so that a cut takes longer than a write
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; ; i++ {
			if _, err := file.WriteAt([]byte{byte(i)}, 0); err != nil {
				return
			}
		}
	})
	stopWriter := func() {
		file.Close()
		writer.Wait()
	}
	defer stopWriter()

	s.awaitReplicas("would not survive the loss of " + holder + ", since its latest changes cannot be copied")
	s.await("the site is unreachable", func() bool {
		return strings.Contains(s.machines[holder].checks()["reachable"].Text, holder+" holds all replies back")
	})
	if s.countLogged("no reply leaves meanwhile") == 0 {
		t.Error("the log does not say why no reply leaves")
	}

	stopWriter()
	s.expectHolder(holder)
}
