package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// buildCounter builds the example plugin from the source beside a release's program.
func buildCounter(t *testing.T, old string) string {
	counter := filepath.Join(t.TempDir(), "counter")
	build := exec.Command("go", "-C", filepath.Dir(old), "build", "-ldflags=-w", "-o", counter, "./examples/plugin-counter")
	build.Env = append(os.Environ(), programs.Env...)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the counter: %v\n%s", err, out)
	}
	return counter
}

var visitorNumber = regexp.MustCompile(`visitor number (\d+)`)

// count visits the counter until stop is called. Each page acknowledges a write, so its number must exceed the last.
// A request may fail only while mayFail is set.
func (r *rollingUpgrade) count(mayFail *atomic.Bool) (stop func()) {
	r.awaitPage()
	var stopped atomic.Bool
	var visiting sync.WaitGroup
	visiting.Go(func() {
		last, failed := 0, 0
		for ; !stopped.Load(); time.Sleep(100 * time.Millisecond) {
			text, err := r.fetch()
			match := visitorNumber.FindStringSubmatch(text)
			if match == nil {
				failed++
				if !mayFail.Load() {
					r.t.Errorf("page = %q, %v; want a number", text, err)
				}
				continue
			}

			number := testkit.Must(strconv.Atoi(match[1]))
			if number <= last {
				r.t.Errorf("visitor number %d follows %d: writes were lost", number, last)
			}
			last = number
			r.fetched.Add(1)
		}
		r.t.Logf("%d writes were acknowledged, the count is %d, and %d requests failed", r.fetched.Load(), last, failed)
	})
	return func() {
		stopped.Store(true)
		visiting.Wait()
	}
}

// testUpgradeLosesNoWrite upgrades three machines while a visitor writes to a plugin on m1. After each upgrade, every
// machine leads in turn.
func testUpgradeLosesNoWrite(t *testing.T, old string) {
	r := newMachineUpgrade(t, old)
	machines := []string{"m1", "m2", "m3"}
	config := fmt.Sprintf("one-at-a-time = ['m1', 'm2', 'm3']\nservice = [{ name = 'counter', path = %q }]\n", buildCounter(t, old))
	r.startMachines(machines, "--keys", r.path("site.dat"), "--config", testkit.TempFile(t, "up.toml", config, 0o644))
	awaitStatus(t, r.path("m1"), "3 of 3 up")

	var isRestarting atomic.Bool // the only machine that serves
	defer r.count(&isRestarting)()
	for _, name := range []string{"m3", "m1", "m2"} {
		isRestarting.Store(name == "m1")
		r.upgrade(name)
		isRestarting.Store(false)

		for _, leader := range machines {
			ct.Await(t, leader+" to lead", func() bool {
				return try(t, "", "cluster", "transfer", leader, "--dir", r.path("m1")).code == 0
			})
			r.awaitTenPages()
		}
	}
}
