package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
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

// A faultySite is a replicaSite that suffers one fault in each round.
type faultySite struct {
	*replicaSite
	random *rand.Rand
	// The decks have what comes next, so that nothing repeats before all else has come.
	faults []replicaFault
	steps  map[string][]replicaStep // by the kind of operation

	// These describe the round.
	from    string         // has the data at its beginning
	logged  map[string]int // the length of each machine's log at its beginning
	command *process
}

// A replicaFault returns from cause once it is repaired.
type replicaFault struct {
	name string
	// losesFiles means that the victim must not have the only copy.
	losesFiles bool
	prepare    func(s *faultySite, victim string)
	cause      func(s *faultySite, victim string)
}

var replicaFaults = []replicaFault{
	{name: "power cut", cause: func(s *faultySite, victim string) { s.reboot(victim, func() { s.linger() }) }},
	{name: "orphan", cause: (*faultySite).crashAlone},
	{name: "pause", cause: (*faultySite).pause},
	{name: "network cut", cause: func(s *faultySite, victim string) { s.cutOff(victim, s.lingerLong) }},
	{name: "power cut of all", cause: (*faultySite).rebootAll},
	{name: "full disk", cause: (*faultySite).fillDisk},
	{name: "deleted replica", losesFiles: true, cause: (*faultySite).deleteReplica},
	{name: "damaged replica", losesFiles: true, cause: (*faultySite).damageReplica},
	{name: "old image", losesFiles: true, prepare: (*faultySite).takeImage, cause: (*faultySite).returnToImage},
}

// linger waits for less than an election, or for more than a permit.
func (s *faultySite) linger() {
	time.Sleep([]time.Duration{0, 3, 9, 15}[s.random.IntN(4)] * time.Second)
}

// lingerLong is like linger for a fault that nobody notices immediately.
func (s *faultySite) lingerLong() {
	time.Sleep(5 * time.Second)
	s.linger()
}

func (s *faultySite) reboot(victim string, meanwhile func()) {
	s.machines[victim].process.kill()
	meanwhile()
	s.start(victim)
}

// crashAlone leaves the plugin running, which then saves its entries, confirmed or not.
func (s *faultySite) crashAlone(victim string) {
	cmd := s.machines[victim].process.cmd
	cmd.Process.Kill()
	_ = cmd.Wait()
	s.linger()
	s.start(victim)
}

func (s *faultySite) pause(victim string) {
	process := s.machines[victim].process.cmd.Process
	process.Signal(syscall.SIGSTOP)
	s.lingerLong()
	process.Signal(syscall.SIGCONT)
}

func (s *faultySite) rebootAll(string) {
	for _, m := range s.machines {
		m.process.cmd.Process.Signal(syscall.SIGSTOP) // so that none sees another's end
	}
	for _, m := range s.machines {
		m.process.kill()
	}
	s.startAll()
}

var balancersTerm = regexp.MustCompile(`panic: failed to save current term: write \S+/raft/raft\.db`)

// fillDisk lets each write of Onelease to a file fail for a while, as on a full disk that copies on write. An election of
// the balancers then ends the process, which docs/limits.md names. Only after that is it started again.
func (s *faultySite) fillDisk(victim string) {
	pid := s.machines[victim].process.cmd.Process.Pid
	var usual unix.Rlimit
	testkit.Check(s.T, unix.Prlimit(pid, unix.RLIMIT_FSIZE, nil, &usual))
	testkit.Check(s.T, unix.Prlimit(pid, unix.RLIMIT_FSIZE, &unix.Rlimit{Max: usual.Max}, nil))
	s.lingerLong()

	testkit.Check(s.T, unix.Prlimit(pid, unix.RLIMIT_FSIZE, &usual, nil))
	if balancersTerm.MatchString(s.machines[victim].process.log()) {
		s.reboot(victim, func() {})
		return
	}
	for _, child := range childrenOf(pid) {
		_ = unix.Prlimit(child.Pid, unix.RLIMIT_FSIZE, &usual, nil) // it may have exited
	}
}

func (s *faultySite) deleteReplica(victim string) {
	s.reboot(victim, func() { testkit.Check(s.T, os.RemoveAll(s.replicaOf(victim))) })
}

// damageReplica overwrites a byte in each KiB of one of the member's files.
func (s *faultySite) damageReplica(victim string) {
	name := []string{"files.db", "raft.db"}[s.random.IntN(2)]
	first := []int{0, 64 << 10}[s.random.IntN(2)] // with or without the file's header
	s.reboot(victim, func() {
		for _, path := range testkit.Must(filepath.Glob(filepath.Join(s.replicaOf(victim), "*", name))) {
			content := testkit.Must(os.ReadFile(path))
			for at := first + 16; at < len(content); at += 1 << 10 {
				content[at] ^= 0x55
			}
			testkit.WriteFile(s.T, path, content, 0o600)
		}
	})
}

// takeImage returns once the image is older than the floor.
func (s *faultySite) takeImage(victim string) {
	m := s.machines[victim]
	m.process.cmd.Process.Signal(syscall.SIGSTOP)
	testkit.Until(s.T, "the image is taken", func() bool { // the plugin may rename a file
		return exec.Command("sh", "-ec", `rm -rf "$0.image"; cp -a "$0" "$0.image"`, m.dir).Run() == nil
	})
	m.process.cmd.Process.Signal(syscall.SIGCONT)
	time.Sleep(12 * time.Second)
	s.awaitWrites()
}

func (s *faultySite) returnToImage(victim string) {
	dir := s.machines[victim].dir
	s.reboot(victim, func() {
		testkit.Check(s.T, os.Rename(dir, filepath.Join(s.TempDir(), "lost")))
		testkit.Check(s.T, os.Rename(dir+".image", dir))
	})
}

// A replicaStep reports whether an operation has reached it.
type replicaStep struct {
	name     string
	hasBegun func(*faultySite) bool
}

// logStep begins once any machine has logged a text in this round.
func logStep(text string) replicaStep {
	return replicaStep{text, func(s *faultySite) bool {
		for name, m := range s.machines {
			if strings.Contains(m.process.log()[s.logged[name]:], text) {
				return true
			}
		}
		return false
	}}
}

// copiesStep begins once that many machines have a member's directory.
func copiesStep(least, most int) replicaStep {
	return replicaStep{fmt.Sprintf("%d to %d members", least, most), func(s *faultySite) bool {
		count := 0
		for name := range s.machines {
			if userfile.Exists(s.replicaOf(name)) {
				count++
			}
		}
		return least <= count && count <= most
	}}
}

var (
	anyMoment = replicaStep{"once", func(*faultySite) bool { return true }}
	stopStep  = logStep("draining plugin")
	holdStep  = logStep("this machine holds the replicated data")
	readyStep = logStep("plugin ready")
)

// A replicaOperation is a command that a fault interrupts.
type replicaOperation struct {
	name  string
	args  []string // nil for none
	steps []replicaStep
	// hasOneCopy means that the site may depend on one machine meanwhile.
	hasOneCopy bool
}

func pickFrom[T any](random *rand.Rand, all []T) T { return all[random.IntN(len(all))] }

// draw takes the next card of a deck, which it refills with all cards when it is empty.
func draw[T any](random *rand.Rand, deck, all []T) (card T, rest []T) {
	if len(deck) == 0 {
		deck = slices.Clone(all)
		random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
	}
	return deck[0], deck[1:]
}

func (s *faultySite) anyMachine() string {
	return pickFrom(s.random, slices.Sorted(maps.Keys(s.machines)))
}

// interrupt runs one round, after which the visitors write again without a further command.
func (s *faultySite) interrupt(op replicaOperation) {
	s.Helper()
	defer s.logStatuses()
	var fault replicaFault
	var step replicaStep
	fault, s.faults = draw(s.random, s.faults, replicaFaults)
	step, s.steps[op.name] = draw(s.random, s.steps[op.name], op.steps)
	victim := s.from
	if s.random.IntN(3) == 0 || (fault.losesFiles && op.hasOneCopy) {
		victim = pickFrom(s.random, s.others(s.from))
	}
	if fault.prepare != nil {
		fault.prepare(s, victim)
	}
	for name, m := range s.machines {
		s.logged[name] = len(m.process.log())
	}

	s.history.measure(fmt.Sprintf("%s with the data on %s; at %q, %s of %s", op.name, s.from, step.name, fault.name, victim), func() {
		if op.args != nil {
			s.command = start(s.T, op.args...)
		}
		s.awaitStep(step)
		time.Sleep(time.Duration(s.random.Int64N(int64(100 * time.Millisecond))))
		s.Logf("%s %s with the data on %s; at %q, %s of %s", time.Now().Format(time.StampMilli), op.name, s.from, step.name, fault.name, victim)
		fault.cause(s, victim)
		if op.args != nil {
			_ = waitOrKill(s.command.cmd) // it may fail
		}
	})
	s.awaitWhole()
}

func (s *faultySite) awaitStep(step replicaStep) {
	for deadline := time.Now().Add(testkit.HangLimit); !step.hasBegun(s); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.Fatalf("step %q has not begun; the command has printed:\n%s", step.name, s.command.log())
		}
	}
}

// complete repeats a command that a fault may have interrupted.
func (s *faultySite) complete(args []string) {
	s.Helper()
	defer s.logStatuses()
	awaitCommand(s.T, 0, nil, args...)
}

func (s *faultySite) serve(int) {
	s.interrupt(replicaOperation{name: "serving", steps: []replicaStep{anyMoment}})
}

// dissolveAndFound turns the key off and on.
func (s *faultySite) dissolveAndFound(int) {
	delay := time.Duration(s.random.Int64N(int64(2 * time.Second)))
	deploying := replicaStep{"deploying", func(*faultySite) bool {
		time.Sleep(delay)
		return true
	}}
	off := s.releasing(s.anyMachine(), "1", false)
	s.interrupt(replicaOperation{"dissolving", off, []replicaStep{deploying, logStep("the data is no longer replicated"), copiesStep(0, 2)}, true})
	s.complete(off)
	s.awaitDissolution()
	s.from = s.holder("east")

	on := s.releasing(s.anyMachine(), "1", true)
	steps := []replicaStep{stopStep, copiesStep(1, 3), logStep("first copy of the replicated data made"), holdStep, copiesStep(2, 3), copiesStep(3, 3)}
	s.interrupt(replicaOperation{"founding and growing", on, steps, true})
	s.complete(on)
}

// release alternates between releases that pass, and ones that damage the data.
func (s *faultySite) release(round int) {
	name, release := "release", fmt.Sprint(round+2)
	steps := []replicaStep{logStep("plugin may not overlap"), logStep("copying the data"), logStep("the new version is starting")}
	if round%2 == 0 {
		steps = append(steps, logStep("the new version is on trial"), logStep("release committed"))
	} else {
		name, release = "refused release", refusedRelease
		steps = append(steps, logStep("restoring the data"), logStep("the old version is starting again"))
	}

	args := s.releasing(s.anyMachine(), release, true)
	s.interrupt(replicaOperation{name: name, args: args, steps: steps})
	if release == refusedRelease {
		release = fmt.Sprint(round + 1)
	} else {
		s.complete(args)
	}
	s.await("release "+release+" runs", func() bool { return s.fileOn(s.awaitProtection(), "release") == release })
}

func (s *faultySite) drain(int) {
	steps := []replicaStep{logStep("move ordered"), stopStep, holdStep, readyStep}
	s.interrupt(replicaOperation{name: "drain", args: s.via(s.anyMachine(), "drain", s.from), steps: steps})
	s.complete(s.via(s.from, "undrain", s.from))
}

// TestReplicatedSiteLosesNothing causes a seeded fault in every step of each operation, while visitors write and read.
func TestReplicatedSiteLosesNothing(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	seed := sample.Seeds(t, 0, 1)[0]
	for name, kind := range map[string]struct {
		rounds int
		run    func(s *faultySite, round int)
	}{
		"serving":  {len(replicaFaults), (*faultySite).serve},
		"founding": {6, (*faultySite).dissolveAndFound},
		"release":  {10, (*faultySite).release},
		"drain":    {len(replicaFaults), (*faultySite).drain},
	} {
		t.Run(name, func(t *testing.T) {
			site, holder := newReplicaSite(t)
			s := &faultySite{
				replicaSite: site,
				random:      rand.New(rand.NewPCG(seed, uint64(kind.rounds)<<8|uint64(name[0]))),
				steps:       map[string][]replicaStep{},
				from:        holder,
				logged:      map[string]int{},
			}
			for round := range kind.rounds {
				s.changeBallast()
				kind.run(s, round)
				s.from = s.awaitProtection()
			}
		})
	}
}

// changeBallast makes the steps that copy data take a while.
func (s *faultySite) changeBallast() {
	ballast := make([]byte, 4<<20)
	rand.NewChaCha8([32]byte{byte(s.random.Uint32())}).Read(ballast)
	testkit.WriteFile(s.T, filepath.Join(s.dataOf(s.from), "ballast"), ballast, 0o600)
}
