package plugin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A fakeKeeper records its calls, and fails its commits on request.
type fakeKeeper struct {
	mu      sync.Mutex
	err     error
	program string
	calls   []string
}

var errNoMajority = errors.New("no majority")

func (k *fakeKeeper) fail(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.err = err
}

func (k *fakeKeeper) note(call string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.calls = append(k.calls, call)
	return k.err
}

// takeCalls returns those since the last time, without repetitions.
func (k *fakeKeeper) takeCalls() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	calls := slices.Compact(k.calls)
	k.calls = nil
	return strings.Join(calls, " ")
}

func (k *fakeKeeper) Await(context.Context) error          { return k.note("await") }
func (k *fakeKeeper) Suspend(context.Context) error        { return k.note("suspend") }
func (k *fakeKeeper) Revert() error                        { return k.note("revert") }
func (k *fakeKeeper) Export(context.Context, string) error { return k.note("export") }

func (k *fakeKeeper) Err() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.err
}

func (k *fakeKeeper) Resume(program string) {
	_ = k.note("resume")
	k.mu.Lock()
	defer k.mu.Unlock()
	k.program = program
}

func (k *fakeKeeper) Program() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.program
}

func keep(dir, program string) *fakeKeeper {
	k := &fakeKeeper{program: program}
	plugindata.Open(dir).SetKeeper(k)
	return k
}

func TestNothingLeavesWithoutACommit(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	dir := t.TempDir()
	k := keep(dir, "")
	r := start(t, Config{Path: program(t, "good-1"), Dir: dir}, fast)
	packets := r.packets()
	if got := r.proxyRequest("self.i2p:9"); got != "1" {
		t.Fatalf("reply with a commit = %q, want 1", got)
	}
	packets.in <- []byte("kept")
	<-packets.out
	before := r.sup.Stats().Traffic

	k.fail(errNoMajority)
	conn := r.node.await(t, proxyPort)
	defer conn.Close()
	fmt.Fprintln(conn, "self.i2p:9")
	conn.(memStream).CloseWrite()
	packets.in <- []byte("lost")
	testkit.Until(t, "the reply and the datagram are dropped", func() bool {
		now := r.sup.Stats().Traffic
		return now.Broken > before.Broken && now.DroppedOut == 1
	})

	now := r.sup.Stats().Traffic
	if now.BytesOut != before.BytesOut || now.PacketsOut != before.PacketsOut || now.Streams != before.Streams+1 {
		t.Errorf("traffic = %+v after %+v, want no byte, packet or dialed stream", now, before)
	}
}

// replicate restarts a notebook's process with a keeper.
func (n *notebook) replicate() *fakeKeeper {
	k := keep(n.config.Dir, "")
	n.restart()
	n.untilPortIsOpen()
	k.takeCalls()
	return k
}

func TestProcessStaysWithItsKeeper(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, n *notebook) {
		n.replicate().fail(errNoMajority)
		keep(n.config.Dir, "")
		if got := n.page(); got == "v1:a" {
			t.Error("a process of an ended tenure has replied through the next one")
		}
	})
}

func TestTrialIsNotReplicated(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, n *notebook) {
		k := n.replicate()
		old := k.Program()
		if err := n.beginRelease("v2.broken")(); err == nil {
			t.Fatal("a broken release has passed")
		}
		if got := k.takeCalls(); got != "suspend revert resume" || k.Program() != old {
			t.Errorf("calls for a refused release = %q, and the program is %.8s; want a revert, and %.8s", got, k.Program(), old)
		}

		testkit.Check(t, n.beginRelease("v2")())
		want := testkit.Must(catalog.Sum(n.program.path))
		if got := k.takeCalls(); got != "suspend resume await" || k.Program() != want {
			t.Errorf("calls for a release = %q, and the program is %.8s; want a commit at the end, and %.8s", got, k.Program(), want)
		}
	})
}

// TestTakeoverTriesAnotherProgram starts on data that has had releases elsewhere. The version that this machine has
// confirmed would pass its trial, but must not run.
func TestTakeoverTriesAnotherProgram(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, n *notebook) {
		n.stop()
		k := keep(n.config.Dir, strings.Repeat("0", 64))
		n.program.put("notes-" + n.database + ".v1.broken")

		r := start(t, n.config, fast)
		testkit.Until(t, "a second refusal", func() bool { return strings.Count(r.logs.String(), "cannot start plugin") >= 2 })
		if got := k.takeCalls(); !strings.HasPrefix(got, "suspend revert") || strings.Contains(got, "resume") {
			t.Errorf("calls = %q, want trials, and no version that serves", got)
		}
	})
}

func TestTakeoverNeedsNoTrialOfTheSameProgram(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, n *notebook) {
		n.stop()
		n.program.put("notes-" + n.database + ".v2")
		k := keep(n.config.Dir, testkit.Must(catalog.Sum(n.program.path)))

		start(t, n.config, fast).untilRunning()
		copies, _ := filepath.Glob(filepath.Join(n.config.Dir, "data.*"))
		if got := k.takeCalls(); got != "resume" || len(copies) > 0 {
			t.Errorf("calls = %q, and the copies are %q; want a plain start", got, copies)
		}
	})
}

func TestFrozenTimeIsNoHang(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	const interval = 400 * time.Millisecond
	dir := t.TempDir()
	r := start(t, Config{Path: program(t, "good-1"), Dir: dir}, fast, func(s *Supervisor) { s.timing.health = interval })
	pid := r.untilRunning()

	thaw := testkit.Must(plugindata.Open(dir).Freeze(t.Context()))
	time.Sleep(2 * maxHealthFailures * interval)
	status := testkit.Must(os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)))
	thaw()
	if !strings.Contains(string(status), "(stopped)") {
		t.Errorf("the plugin was not frozen:\n%s", status)
	}
	if got := r.proxyRequest("self.i2p:9"); got != "1" || r.pid() != pid {
		t.Errorf("reply = %q from process %d, want 1 from %d", got, r.pid(), pid)
	}
}
