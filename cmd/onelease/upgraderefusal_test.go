package main

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// testOldClusterIsRefused upgrades one machine of 0.12 too early, and then follows both remedies.
func testOldClusterIsRefused(t *testing.T) {
	const remedy = "upgrade all machines to 0.13 first, or stop all machines"
	tooOld, intermediate := buildRelease(t, "0.12"), buildRelease(t, "0.13")
	t.Parallel()
	r := newMachineUpgrade(t, tooOld)
	machines := []string{"m1", "m2", "m3"}
	r.startMachines(machines, "--keys", r.path("site.dat"), "--site", page(t, "hello"))
	awaitStatus(t, r.path("m1"), "1 more failure")
	argsOf := func(name string) []string { return r.running[name].cmd.Args[1:] }
	startWith := func(program, name string) {
		r.running[name] = startCommand(t, exec.Command(program, argsOf(name)...))
	}

	stopVisiting := r.visit()
	r.stop("m3")
	early := start(t, argsOf("m3")...)
	timeout := time.AfterFunc(testkit.HangLimit, func() { early.cmd.Process.Kill() })
	_ = early.cmd.Wait() // the exit code is checked
	timeout.Stop()
	if code := early.cmd.ProcessState.ExitCode(); code != exitFailed || !strings.Contains(early.log(), remedy) {
		t.Fatalf("the upgraded machine exited with %d, want %d and the remedy:\n%s", code, exitFailed, early.log())
	}

	// Its directory still works with 0.13.
	startWith(intermediate, "m3")
	r.awaitReady("m3")
	r.awaitTenPages()
	stopVisiting()

	// All machines stop, but m2 is forgotten when this version is installed.
	for _, name := range machines {
		r.stop(name)
	}
	for _, name := range []string{"m1", "m3"} {
		r.running[name] = start(t, argsOf(name)...)
	}
	r.awaitReady("m1")
	startWith(tooOld, "m2")
	awaitCommand(t, exitFailed, []string{"m2 runs Onelease 0.12", remedy}, "status", "--check", "--dir", r.path("m1"))
	if got := r.awaitPage(); got != "hello" {
		t.Errorf("page beside the refused machine = %q, want hello", got)
	}

	r.restart("m2")
	awaitStatus(t, r.path("m1"), "[+] machines: 3 of 3 up", "1 more failure")
}
