package faults

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// deploymentSteps are the moments at which a fault strikes: within some time after the command has printed a text.
var deploymentSteps = []struct {
	after    string
	from, to time.Duration
}{
	{"Copying", 0, 400 * time.Millisecond},
	{"Replace", 0, 300 * time.Millisecond},
	{"(1 of", 0, 6 * time.Second},
	{"(2 of", 0, 6 * time.Second},
	{"(3 of", 0, 5 * time.Second},
	{"(3 of", 5 * time.Second, 6500 * time.Millisecond}, // the confirmation
}

// A deployment is a running command.
type deployment struct {
	page   string
	kill   context.CancelFunc
	result chan error
}

var deploymentFaults = []struct {
	name   string
	strike func(r *deploymentRound)
}{
	{"the command is killed", func(r *deploymentRound) { r.commands[0].kill() }},
	{"the leader is killed", func(r *deploymentRound) { r.Leader().Kill() }},
	{"a machine is killed", func(r *deploymentRound) { r.anyMachine().Kill() }},
	{"all machines are killed", func(r *deploymentRound) {
		for _, m := range r.Machines {
			m.Kill()
		}
	}},
	{"a disk is full", func(r *deploymentRound) {
		m := r.anyMachine()
		m.SetDiskFull(true)
		r.freeDisk = m.FillRevisions()
	}},
	{"a second command runs", func(r *deploymentRound) { r.start(io.Discard) }},
}

// TestDeploymentFaults has each fault strike at each step.
func TestDeploymentFaults(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a cluster for minutes
	seeds := len(deploymentSteps)
	if os.Getenv("ONELEASE_SOAK") != "" {
		seeds = 60
	}

	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			mt.Run(t, uint64(seed), func(t *testing.T, w *mt.World) {
				d, random := newDeployer(t, w), rand.New(rand.NewPCG(uint64(seed), 0))
				w.StartAll()
				d.apply(0, d.write(staticSite("notes", ""), "first"))
				for fault := range deploymentFaults {
					round := &deploymentRound{deployer: d, random: random, freeDisk: func() {}}
					round.run(fault, (seed+fault)%len(deploymentSteps))
				}
				awaitNewVisitor(w, d.site, d.pageOn(w.Machines[0]))
			})
		})
	}
}

type deploymentRound struct {
	*deployer
	random   *rand.Rand
	commands []deployment
	freeDisk func()
}

func (r *deploymentRound) anyMachine() *mt.Machine { return r.Machines[r.random.IntN(len(r.Machines))] }

func (r *deploymentRound) start(out io.Writer) {
	ctx, kill := context.WithCancel(r.t.Context())
	c := deployment{fmt.Sprint("page ", r.random.Int()), kill, make(chan error, 1)}
	definition := staticSite("notes", "") + fmt.Sprintf("name = 'web%d'\n", r.random.Int()) // a new service has a probation
	command, dir := mt.Apply{File: r.write(definition, c.page), Out: out}, r.anyMachine().Dir
	go func() { c.result <- command.Run(ctx, dir) }()
	r.commands = append(r.commands, c)
}

// A cue is closed when its text is written to it.
type cue struct {
	text string
	seen chan struct{}
}

func (c cue) Write(line []byte) (int, error) {
	if strings.Contains(string(line), c.text) {
		close(c.seen)
	}
	return len(line), nil
}

func (r *deploymentRound) run(fault, step int) {
	before, at := r.pageOn(r.Machines[0]), deploymentSteps[step]
	out := cue{at.after, make(chan struct{})}
	r.start(out)
	select {
	case <-out.seen:
	case err := <-r.commands[0].result:
		r.t.Fatalf("apply returned %v before it printed %q", err, at.after)
	}

	time.Sleep(at.from + time.Duration(r.random.Int64N(int64(at.to-at.from))))
	r.Logf("after %q, %s", at.after, deploymentFaults[fault].name)
	deploymentFaults[fault].strike(r)
	time.Sleep(time.Duration(r.random.IntN(60)) * time.Second)

	r.freeDisk()
	for _, m := range r.Machines {
		m.SetDiskFull(false)
		testkit.Check(r.t, m.Start())
	}
	r.expectOneRevision(r.possiblePages(before))
}

// possiblePages waits for the commands, and returns the pages that agree with what they have reported.
func (r *deploymentRound) possiblePages(before string) map[string]bool {
	pages := map[string]bool{before: true}
	for _, c := range r.commands {
		err := <-c.result
		r.Logf("the deployment of %s returned %v", c.page, err)
		if err == nil {
			clear(pages)
		}
		isOpen := err != nil && (strings.Contains(err.Error(), "finish or revert") || strings.Contains(err.Error(), "still trying"))
		pages[c.page] = err == nil || isOpen
	}
	return pages
}

func (r *deploymentRound) expectOneRevision(possible map[string]bool) {
	for range 2 { // a new leader may yet find a deployment in its log
		for _, m := range r.Machines {
			m.AwaitStatus("up is ready", "3 of 3 up", " is in force")
		}
		time.Sleep(2 * time.Second)
	}

	page := r.pageOn(r.Machines[0])
	r.expectPage(page)
	r.expectRevision(r.Machines[0].Revision())
	if !possible[page] {
		r.t.Fatalf("the machines serve %q, but the commands' results allow %v", page, possible)
	}
}
