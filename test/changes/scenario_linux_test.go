package changes

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/test/testkit"
)

type command string

const (
	apply  command = "apply"
	reload command = "reload"
)

// A scenario is a pair of definitions, and the steps between them.
type scenario struct {
	seed     uint64
	machines int
	command  command
	// book is as in generator. If it is empty, data is released only where plugins happen to keep their name.
	book  string
	steps []step
}

func (s scenario) String() string {
	return fmt.Sprintf("%s-on-%d-seed-%d", s.command, s.machines, s.seed)
}

func (s scenario) generator() *generator {
	return &generator{Rand: rand.New(rand.NewPCG(s.seed, 0)), machines: s.machines, command: s.command, book: s.book, bookSavesAtStop: s.seed%3 == 0}
}

// A step tries to leave the definition in force for the other one.
type step struct {
	// fault, if any, is added to the other definition.
	fault fault
	// inBook puts the fault of a plugin into the one named bookName.
	inBook bool
	// rollback uses "apply --rollback". It must follow a change.
	rollback bool
	// choose, before a rollback, moves a live copy to a machine that the earlier list lacks.
	choose bool
	// hold is a site on which visitors keep streams open.
	hold string
	// kill is the machine that gets SIGKILL when the command has reached the stage at; see run.hasReached.
	kill string
	at   int
}

func (s step) String() string {
	text := "change"
	if s.rollback {
		text = "rollback"
	}
	if s.choose {
		text += " after cluster choose"
	}
	if s.fault != "" {
		text += ", " + string(s.fault)
	}
	if s.hold != "" {
		text += ", with open streams on " + s.hold
	}
	if s.kill != "" {
		text += fmt.Sprintf(", %s is killed at stage %d", s.kill, s.at)
	}
	return text
}

// A run is a scenario in progress.
type run struct {
	scenario
	*deployment
	gen *generator
	// now is in force.
	now, other definition
	// starts holds the fresh starts, by definition.
	starts map[string]func() observation
	// liveCopies holds the chosen machines, by site. Only "cluster choose" may change one.
	liveCopies map[string]string
	// isDisturbed means that a machine has been killed or has undone a reload. A new live copy may then be on another
	// machine than after a fresh start.
	isDisturbed bool
	// restarts counts those of the current step.
	restarts int
	ledger   ledger
	// named receives the checks that the operator reads after a crash.
	named transcript
	// refusing are the machines that have refused the current step.
	refusing []*machine
	// later are the steps after the current one.
	later []step
}

// run calls started once both definitions have had their fresh start.
func (s scenario) run(t *testing.T, w *world, started func()) {
	r := &run{scenario: s, gen: s.generator(), starts: map[string]func() observation{}, liveCopies: map[string]string{}}
	r.now, r.other = r.gen.pair()
	t.Logf("seed %d, definition A:\n%vdefinition B:\n%v", s.seed, r.now, r.other)

	r.deployment = w.start(t, s.machines, r.now)
	r.startFresh(r.other)
	first := r.observeStart(r.now)
	r.starts[r.now.String()] = func() observation { return first }
	r.noteLiveCopies(first.report)
	r.starts[r.other.String()]()
	started()

	// A site of the machine's own file stays until a revision has named it.
	if s.command == apply && slices.ContainsFunc(r.now, func(s site) bool { return r.other.site(s.name) == nil }) {
		if r.apply("the first revision", step{}, r.now) != accepted {
			t.Fatal("a revision that changes nothing was rejected")
		}
	}
	for i, st := range s.steps {
		began := time.Now()
		r.later = r.steps[i+1:]
		r.take(fmt.Sprintf("step %d (%v)", i+1, st), st)
		t.Logf("step %d took %v", i+1, time.Since(began).Round(time.Second))
	}
}

// startFresh starts a definition on other machines, unless that has been done.
func (r *run) startFresh(def definition) {
	if r.starts[def.String()] != nil {
		return
	}
	fresh := r.start(r.t, r.scenario.machines, def)
	r.starts[def.String()] = func() observation {
		o := fresh.observeStart(def)
		fresh.stop()
		r.starts[def.String()] = func() observation { return o }
		return o
	}
}

// An outcome is what a command has reported.
type outcome string

const (
	accepted outcome = "accepted"
	rejected outcome = "rejected"
	unknown  outcome = "unknown"
)

// take runs a step, and compares the result with a fresh start.
func (r *run) take(name string, st step) {
	next := r.other
	if st.fault != "" {
		next = r.gen.withFault(st, r.now, r.other)
		if next == nil {
			r.t.Fatalf("%s: the fault does not apply to these definitions", name)
		}
		r.admitPrivacy(&next[0])
		r.t.Logf("%s has the definition:\n%v", name, next)
	}
	if st.choose {
		r.chooseUnlisted(next)
	}
	if st.fault != otherLiveCopy {
		r.followLists(next)
	}
	if st.hold != "" {
		r.holdStreams(st.hold)
	}

	r.restarts, r.refusing = 0, r.deployment.machines
	before, stopWriting := conversions(r.deployment.machines...), r.keepWriting(next)
	var result outcome
	if r.scenario.command == apply {
		result = r.apply(name, st, next)
	} else {
		result = r.reload(st, next)
	}
	stopWriting()
	r.t.Logf("%s was %s; %d notes are acknowledged", name, result, len(r.ledger.notes))

	isBroken := st.fault != "" && !st.fault.mayBeAccepted()
	if result == accepted && isBroken {
		r.t.Fatalf("%s: a broken definition was accepted", name)
	}
	if result == accepted {
		r.endLists(next)
		r.now, r.other = next, r.now
	}
	undidReload := result == rejected && r.scenario.command == reload
	r.isDisturbed = r.isDisturbed || r.restarts > 0 || undidReload
	r.render(r.now) // the operator undoes a refused edit of a file of clients
	r.compare(fmt.Sprintf("%s was %s, but the result differs from a fresh start", name, result))
	r.checkNotes(name)
	if result == rejected {
		r.checkNotConverted(name, before, r.refusing)
	}

	isGood := st.fault == "" || (st.fault == otherLimit && r.scenario.command == apply)
	if result == rejected && isGood && st.kill == "" && !st.choose {
		r.t.Fatalf("%s: a good definition was rejected", name)
	}
	if result == rejected && isGood && st.at < 0 {
		r.t.Fatalf("%s: a kill has undone a confirmation", name)
	}
	if r.restarts > 0 && st.kill == "" && st.fault != killsHost {
		r.t.Fatalf("%s: a process exited", name)
	}
}

// admitPrivacy lets a revision that makes the main site private reach its fault. Apply refuses it while the machines' own
// files describe a public site, so those lose their sites. If they are still needed, the revision leaves the site public.
func (r *run) admitPrivacy(main *site) {
	if main.clients == nil {
		return
	}
	mayReturn := slices.ContainsFunc(r.later, func(st step) bool { return st.rollback })
	if mayReturn || r.awaitRevision() == 0 {
		main.clients = nil
		return
	}

	r.t.Log("the machines' own files lose their sites")
	for _, m := range r.deployment.machines {
		r.configure(m, nil)
	}
}

// maxRestarts is how often a step may take processes down.
const maxRestarts = 3

func (r *run) supervise() {
	r.restarts += r.revive()
	if r.restarts > maxRestarts {
		r.t.Fatalf("processes have exited %d times in one step: the failure is repeated at each start", r.restarts)
	}
}

// These stages are at the end of a step.
const (
	// atVerdict is when the leader has confirmed or reverted a revision. For a reload it is the command's exit.
	atVerdict = -1 - iota
	// atData is when the victim has committed a release, or begins to restore its data.
	atData
)

// killStages is the number of stages that hasReached knows.
func killStages(machines int) int { return machines + 3 }

var (
	dataEvent = regexp.MustCompile(`release committed|restoring the data`)
	verdict   = regexp.MustCompile(`deployment (confirmed|reverted)`)
)

// hasReached reports whether a command has reached a stage. For apply these are the copying, the plan's end and the turn of
// each machine. A reload prints no progress, so each line of the machine's log is one. The command's exit reaches all.
func (r *run) hasReached(stage int, output string, victim *machine, logs map[*machine]string) bool {
	switch {
	case stage == atData:
		return dataEvent.MatchString(logs[victim])
	case stage == atVerdict:
		return slices.ContainsFunc(slices.Collect(maps.Values(logs)), verdict.MatchString)
	case r.scenario.command == reload:
		return strings.Count(logs[victim], "\n") >= stage
	case stage == 0:
		return strings.Contains(output, "Copying")
	case stage == 1:
		return strings.Count(output, "\n") > 1
	}
	return strings.Count(output, "Deploying to") >= stage-1
}

// execute runs the operator's command on a machine, and kills the victim, if there is one, at a stage of it.
func (r *run) execute(m, victim *machine, stage int, args ...string) (output string, code int) {
	fmt.Fprintf(&r.commands, "%s %s$ onelease %s\n", time.Now().UTC().Format(time.TimeOnly), m.name, strings.Join(args, " "))
	var out transcript
	cmd := r.deployment.command(m, args...)
	cmd.Stdout = io.MultiWriter(&out, &r.commands)
	cmd.Stderr = cmd.Stdout
	logged := map[*machine]int{}
	for _, m := range r.deployment.machines {
		logged[m] = len(m.log.String())
	}
	newLogs := func() map[*machine]string {
		logs := map[*machine]string{}
		for m, n := range logged {
			logs[m] = m.log.String()[n:]
		}
		return logs
	}
	testkit.Check(r.t, cmd.Start())
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	deadline := time.Now().Add(commandTimeout)
	for running := true; running; {
		select {
		case <-exited:
			running = false
		case <-time.After(pollInterval / 10):
		}
		if victim != nil && (!running || r.hasReached(stage, out.String(), victim, newLogs())) {
			fmt.Fprintf(&r.commands, "(%s is killed)\n", victim.name)
			victim.kill()
			victim = nil
		}
		if r.scenario.command == apply { // after a reload, the operator first decides what the file says
			r.supervise()
		}
		if time.Now().After(deadline) {
			r.t.Fatalf("onelease %s has not exited after %v", args[0], commandTimeout)
		}
	}
	fmt.Fprintf(&r.commands, "(exit code %d)\n", cmd.ProcessState.ExitCode())
	return out.String(), cmd.ProcessState.ExitCode()
}

func (r *run) machine(name string) *machine {
	for _, m := range r.deployment.machines {
		if m.name == name {
			return m
		}
	}
	return nil
}

var rejection = regexp.MustCompile(`nothing was changed|was reverted`)

// apply deploys a definition. If the command cannot know the outcome, the status tells it.
func (r *run) apply(name string, st step, next definition) outcome {
	args := []string{"apply", "--yes", "--drop", "accesslist", "--drop", "one-at-a-time", "--drop", "data", "--drop", "sites"}
	switch {
	case st.rollback && next.String() == r.now.String(): // a first rollback that changes nothing is refused
		args = append(args, "--revision", "0")
	case st.rollback:
		args = append(args, "--rollback")
	default:
		args = append(args, r.writeDefinition(next))
	}
	if (st.fault == "" || st.fault.mayBeAccepted()) && mayLosePage(r.now, next) {
		args = append(args, "--drop", "page")
	}

	before := r.awaitRevision()
	output, code := r.execute(pick(r.gen, r.deployment.machines...), r.machine(st.kill), st.at, args...)
	reported := unknown
	switch {
	case code == 0:
		reported = accepted
	case rejection.MatchString(output):
		reported = rejected
	}
	if reported != unknown && r.restarts == 0 {
		r.checkNoOtherPage(name, reported, next)
	}

	actual := rejected
	if r.awaitRevision() != before || strings.Contains(output, "Nothing to change") {
		actual = accepted
	}
	if reported != actual && (reported != unknown || r.restarts == 0) {
		r.t.Fatalf("%s: the command reported the definition as %s, and the status as %s", name, reported, actual)
	}
	return actual
}

// checkNoOtherPage fails if a command has reported its outcome before that was true. Visitors may still get no page, while
// a site restarts or is published.
func (r *run) checkNoOtherPage(name string, reported outcome, next definition) {
	inForce := r.now
	if reported == accepted {
		inForce = next
	}
	_, addresses := r.report()
	maps.DeleteFunc(addresses, func(site, _ string) bool { return inForce.site(site) == nil })
	promised := r.promisedPages(inForce)
	for subject, page := range r.pages(addresses) {
		if page != promised[subject] && page != refused && page != unreachable {
			r.t.Fatalf("%s was %s, but right afterwards %s = %q, want %q", name, reported, subject, page, promised[subject])
		}
	}
}

// awaitRevision waits until no deployment is in progress, and returns the number of the revision in force.
func (r *run) awaitRevision() (number int) {
	r.t.Helper()
	r.await("the machines do not settle on a revision", func() (problems []string) {
		r.supervise()
		for i, m := range r.deployment.machines {
			s, err := m.status()
			text, ok := s.check("revision")
			if i == 0 {
				number = s.Status.Revision
			}
			if err != nil || !ok || s.Status.Revision != number {
				problems = append(problems, fmt.Sprintf("%s serves revision %d: %s (%v)", m.name, s.Status.Revision, text, err))
			}
			// A killed leader's last entry may still be committed. Its successor has decided that once all are up again.
			allUp := fmt.Sprintf("%d of %[1]d up", len(r.deployment.machines))
			if text, _ := s.check("machines"); len(r.deployment.machines) > 1 && !strings.HasPrefix(text, allUp) {
				problems = append(problems, fmt.Sprintf("%s has the machines %q, want %s", m.name, text, allUp))
			}
		}
		return problems
	})
	return number
}

// reload edits and reloads one machine after another. After a refusal, it restores the files of all that it has edited.
func (r *run) reload(st step, next definition) outcome {
	mustReload := func(m *machine, def definition) {
		r.configure(m, def)
		output, code := r.execute(m, nil, 0, "reload")
		// A machine that is killed right after it has relinquished its data may not have told the cluster. If it then drops the
		// site, the others wait for that data, and reload no such plugin.
		awaitsData := r.restarts > 0 && strings.Contains(output, fence.ErrDataAwaited.Error())
		switch {
		case awaitsData:
			m.kill()
			r.awaitProcess(m)
		case code != 0:
			r.t.Fatalf("%s refuses a good file: %s", m.name, output)
		}
	}
	// A reload does not hide data, so the operator follows the advice of its error.
	giveUpData := func(m *machine, from, to definition) bool {
		def := from.givingUpData(to)
		if def == nil || !m.hasUnmanagedFiles(def) {
			return false
		}
		mustReload(m, def)
		return true
	}

	for i, m := range r.deployment.machines {
		var victim *machine
		if m.name == st.kill {
			victim = m
		}
		gaveUp := giveUpData(m, r.now, next)
		r.configure(m, next)
		output, code := r.execute(m, victim, st.at, "reload")
		r.checkBlame(st, output)
		if code == 0 || (victim != nil && st.fault == "") {
			r.supervise() // a victim starts with the edited file
			continue
		}

		r.configure(m, r.now)
		r.refusing = []*machine{m}
		if victim != nil && len(r.deployment.machines) > 1 { // the fault may be another machine's
			r.refusing = nil
		}
		r.supervise()
		if gaveUp && victim == nil {
			r.awaitProcess(m)
			mustReload(m, r.now)
		}
		for _, earlier := range r.deployment.machines[:i] {
			r.awaitProcess(earlier) // it need not be ready: a site's only listed machine may have dropped that site
			giveUpData(earlier, next, r.now)
			mustReload(earlier, r.now)
		}
		return rejected
	}
	return accepted
}

// checkBlame fails if a reload has mentioned the confinement of a plugin that has not failed.
func (r *run) checkBlame(st step, output string) {
	allowed := 1
	if st.fault == brokenTarget {
		allowed = 0
	}
	if got := strings.Count(output, "the plugin is confined"); got > allowed {
		r.t.Fatalf("reload mentions the confinement %d times, want at most %d: %s", got, allowed, output)
	}
}

// awaitProcess waits for a machine that a plugin may have killed.
func (r *run) awaitProcess(m *machine) {
	r.await(m.name+" does not respond", func() []string {
		r.supervise()
		if _, err := m.status(); err != nil {
			return []string{err.Error()}
		}
		return nil
	})
}

// siteFlag returns the arguments with which a cluster command selects a site.
func siteFlag(site string) []string {
	if site == mainSite {
		site = "default"
	}
	return []string{"--destination", site}
}

// unlisted returns a site whose list has m2 in one definition and lacks it in the other, or "".
func unlisted(with, without definition) string {
	for _, s := range with {
		other := without.site(s.name)
		if other != nil && slices.Contains(s.oneAtATime, "m2") && slices.Equal(other.oneAtATime, []string{"m1"}) {
			return s.name
		}
	}
	return ""
}

func (r *run) chooseUnlisted(next definition) {
	site := unlisted(r.now, next)
	r.choose(site, "m2")
	r.liveCopies[site] = "m2"
	r.compare("cluster choose has changed more than the live copy")
}

// endLists follows the manual: after all machines have lost one-at-a-time, a command ends it.
func (r *run) endLists(next definition) {
	for site := range r.liveCopies {
		switch s := next.site(site); {
		case s == nil:
			delete(r.liveCopies, site)
		case s.oneAtATime == nil:
			r.choose(site, "--all")
			delete(r.liveCopies, site)
		}
	}
}

func (r *run) choose(site, choice string) {
	r.await("cluster choose fails", func() []string {
		output, code := r.execute(r.deployment.machines[0], nil, 0, append([]string{"cluster", "choose", choice}, siteFlag(site)...)...)
		if code != 0 {
			return []string{output}
		}
		return nil
	})
}

func (r *run) noteLiveCopies(report facts) {
	for subject, chosen := range report {
		if _, site, ok := strings.Cut(subject, liveCopyOf); ok && r.liveCopies[site] == "" {
			r.liveCopies[site] = chosen
		}
	}
}

// compare waits until the deployment equals a fresh start of the definition in force, apart from the live copies: those
// must be where they were.
func (r *run) compare(what string) {
	r.t.Helper()
	r.startFresh(r.now)
	want := r.starts[r.now.String()]()
	if !r.isDisturbed {
		r.noteLiveCopies(want.report)
	}
	want.report = maps.Clone(want.report)
	defer r.noteLiveCopies(want.report)

	r.await(what, func() []string {
		r.supervise()
		report, addresses := r.report()
		for subject := range want.report {
			if _, site, ok := strings.Cut(subject, liveCopyOf); ok {
				want.report[subject] = cmp.Or(r.liveCopies[site], report["m1: "+liveCopyOf+site], "any machine")
			}
		}
		if problems := report.differences(want.report); len(problems) > 0 {
			return problems
		}
		if problems := r.survivors(); len(problems) > 0 {
			return problems
		}
		if problems := r.pages(addresses).differences(want.pages); len(problems) > 0 {
			return problems
		}
		return r.clients(addresses).differences(want.clients)
	})
}
