package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// buildNotes builds the plugin with a SQLite database from the source beside a release's program.
func buildNotes(t *testing.T, old string) string {
	notes := filepath.Join(t.TempDir(), "notes")
	build := exec.Command("go", "-C", filepath.Dir(old), "build", "-ldflags=-w", "-o", notes, "./test/notesplugin")
	build.Env = append(os.Environ(), programs.Env...)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the plugin: %v\n%s", err, out)
	}
	return notes
}

// writeNotes stores notes until stop is called. Each response confirms a note and lists all, so it must have every
// confirmed one exactly once. A request may fail only while mayFail is set.
func (r *rollingUpgrade) writeNotes(mayFail *atomic.Bool) (stop func()) {
	r.awaitPage()
	var stopped atomic.Bool
	var writing sync.WaitGroup
	writing.Go(func() {
		var confirmed []string
		failed := 0
		for n := 0; !stopped.Load(); n++ {
			time.Sleep(100 * time.Millisecond)
			note := fmt.Sprint("note-", n)
			list, err := r.submit("/?"+note, nil)
			if err != nil {
				failed++
				if !mayFail.Load() {
					r.t.Errorf("store %s: %v", note, err)
				}
				continue
			}

			confirmed = keepStoredOnce(r.t, append(confirmed, note), list)
			r.fetched.Add(1)
		}
		r.t.Logf("%d writes were confirmed, and %d requests failed", r.fetched.Load(), failed)
	})
	return func() {
		stopped.Store(true)
		writing.Wait()
	}
}

// keepStoredOnce returns the notes that a list has exactly once, and reports the others.
func keepStoredOnce(t *testing.T, notes []string, list string) (kept []string) {
	copies := map[string]int{}
	for note := range strings.FieldsSeq(list) {
		copies[note]++
	}

	for _, note := range notes {
		if copies[note] != 1 {
			t.Errorf("the site has %d copies of the confirmed %s, want 1", copies[note], note)
			continue
		}
		kept = append(kept, note)
	}
	return kept
}

// testUpgradeLosesNoWrite upgrades the machine that has a plugin's data first, last, and between the others.
func testUpgradeLosesNoWrite(t *testing.T, old string) {
	service := fmt.Sprintf("service = [{ name = 'notes', path = %q }]\n", buildNotes(t, old))
	for name, c := range map[string]struct{ config, order string }{
		"first":  {service, "m1 m2 m3"},
		"last":   {service, "m3 m2 m1"},
		"listed": {"one-at-a-time = ['m1', 'm2', 'm3']\n" + service, "m3 m1 m2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testUpgradeUnderWrites(t, old, c.config, strings.Fields(c.order))
		})
	}
}

// testUpgradeUnderWrites upgrades three machines while a visitor writes to a plugin on m1. After each upgrade, every
// machine leads in turn. The site then moves to each machine, and continues without m1 in between.
func testUpgradeUnderWrites(t *testing.T, old, config string, order []string) {
	r := newMachineUpgrade(t, old)
	t.Cleanup(r.logIfFailed)
	machines := []string{"m1", "m2", "m3"}
	r.startMachines(machines, "--keys", r.path("site.dat"), "--config", testkit.TempFile(t, "up.toml", config, 0o644))
	awaitStatus(t, r.path("m1"), "3 of 3 up", "m1"+hasTheData)

	var isPaused atomic.Bool // the only machine that serves restarts, or gives the site away
	defer r.writeNotes(&isPaused)()
	for _, name := range order {
		isPaused.Store(name == "m1")
		r.upgrade(name)
		isPaused.Store(false)

		for _, leader := range machines {
			r.makeLeader(leader)
			r.awaitTenPages()
		}
	}

	moveTo := func(name string) {
		awaitStatus(t, r.path(name), "3 of 3 up")
		isPaused.Store(true)
		do(t, "cluster", "choose", name, "--dir", r.path(name))
		awaitStatus(t, r.path(name), name+hasTheData)
		r.awaitTenPages()
		isPaused.Store(false)
	}
	moveTo("m2")

	r.stop("m1")
	r.awaitTenPages()
	r.running["m1"] = start(t, r.running["m1"].cmd.Args[1:]...)
	r.awaitReady("m1")

	moveTo("m3")
	moveTo("m1") // it still has the copy from before the first move
}

// testUpgradeThenReplicate asks for replicate-data after each machine's upgrade, under writes. Only the last time may
// that succeed, whichever machine leads.
func testUpgradeThenReplicate(t *testing.T, old string) {
	r := newMachineUpgrade(t, old)
	t.Cleanup(r.logIfFailed)
	service := fmt.Sprintf("[[service]]\nname = 'notes'\npath = %q\n", buildNotes(t, old))
	config := testkit.TempFile(t, "up.toml", "follow-revisions = true\n"+service, 0o644)
	machines := []string{"m1", "m2", "m3"}
	r.startMachines(machines, "--keys", r.path("site.dat"), "--config", config)
	awaitStatus(t, r.path("m1"), "3 of 3 up", "m1"+hasTheData)
	apply := []string{"apply", testkit.TempFile(t, "sites.toml", service+"replicate-data = true\n", 0o644), "--dir", r.path("m2"), "--yes"}

	var isPaused atomic.Bool
	defer r.writeNotes(&isPaused)()
	for _, name := range []string{"m2", "m3"} {
		r.upgrade(name)
		for _, leader := range machines {
			r.makeLeader(leader)
			got := try(t, "", apply...)
			if got.code != exitFailed {
				t.Fatalf("apply = %+v, want a refusal", got)
			}
			wantInOutput(t, got.stderr, "nothing was changed", "m1 does not run Onelease", "upgrade all machines")
		}
	}

	isPaused.Store(true)
	r.upgrade("m1")
	awaitCommand(t, 0, nil, apply...)
	awaitCommand(t, 0, []string{"would survive the loss of m1"}, "status", "--all", "--dir", r.path("m2"))
	r.awaitTenPages()
	r.running["m1"].kill()
	r.awaitTenPages()
}

// hasTheData follows the name of the chosen machine in the status.
const hasTheData = " serves alone, since it has the site's data"

func (r *rollingUpgrade) makeLeader(name string) {
	ct.Await(r.t, name+" to lead", func() bool {
		return try(r.t, "", "cluster", "transfer", name, "--dir", r.path("m1")).code == 0
	})
}
