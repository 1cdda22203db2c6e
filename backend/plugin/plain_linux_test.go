package plugin

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func startPlain(t *testing.T, kind string, c Config, change ...func(*Supervisor)) *rig {
	c.Path = smallProgram(t, kind)
	c.Dir = t.TempDir()
	r := start(t, c, append([]func(*Supervisor){fast, saveFor(testkit.HangLimit)}, change...)...)
	r.node.await(t, webPort).Close()
	r.untilRunning()
	return r
}

// saveFor sets the time after the drain limit. A plugin takes what exceeds graceful.SaveTimeout for part of that limit.
func saveFor(grace time.Duration) func(*Supervisor) {
	return func(s *Supervisor) { s.timing.saveGrace = grace }
}

func (r *rig) wantCleanStops() {
	r.t.Helper()
	if record := r.sup.store.UncleanStop(); record != "" {
		r.t.Errorf("unclean stop = %q, want none", record)
	}
}

// TestPlainPluginSaves has a drain limit that exceeds the test's timeout.
func TestPlainPluginSaves(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, test := range map[string]struct {
		prepare func(*rig)
		want    string
	}{
		"idle": {func(*rig) {}, "a"},
		"idle connection": {func(r *rig) {
			testkit.Must(r.send("GET /?b HTTP/1.1\r\nHost: x\r\n\r\n").Read(make([]byte, 1)))
		}, "ab"},
		"working handler": {func(r *rig) {
			r.send("GET /work?b HTTP/1.0\r\n\r\n")
			r.untilLogged("work has begun")
		}, "ab"},
		"handler that has flushed": {func(r *rig) {
			testkit.Must(r.send("GET /accepted-work?b HTTP/1.0\r\n\r\n").Read(make([]byte, 1)))
		}, "ab"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startPlain(t, "plain", Config{})
			r.get("/?a")
			test.prepare(r)

			testkit.Check(t, r.sup.Reload(t.Context()))
			r.expectPage("after the release", test.want)
			r.wantCleanStops()
		})
	}
}

func TestPlainPluginReportsAnAbandonedHandler(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := startPlain(t, "plain", Config{DrainLimit: 3 * time.Second}, saveFor(graceful.SaveTimeout))
	r.get("/?a")
	testkit.Must(r.send("GET /stuck-feed HTTP/1.0\r\n\r\n").Read(make([]byte, 1)))

	testkit.Check(t, r.sup.Reload(t.Context()))
	r.expectPage("after the release", "a")
	if record := r.sup.store.UncleanStop(); !strings.Contains(record, "abandoned 1 running handler") {
		t.Errorf("unclean stop = %q, want the abandoned handler", record)
	}
}

const slowStopHint = "add context.AfterFunc(ctx, func() { ln.Close() })"

// TestPortsOutlastASave has a drain limit that exceeds the test's timeout.
func TestPortsOutlastASave(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	var plugins sync.WaitGroup // they mostly wait, so the limit of t.Parallel would be too low
	defer plugins.Wait()
	for _, version := range []string{"background", "busy", "fatal", "worker"} {
		plugins.Go(func() {
			t.Run(version, func(t *testing.T) {
				r := startPlain(t, "watching-"+version, Config{})
				r.get("/?a")

				testkit.Check(t, r.sup.Reload(t.Context()))
				r.expectPage("after the release", "a")
				r.wantCleanStops()
				r.untilLogged(slowStopHint)
				r.killAtEnd()
			})
		})
	}
}

// killAtEnd spares a test the slow stop of its last process.
func (r *rig) killAtEnd() {
	r.cancel()
	for _, i := range r.sup.liveInstances() {
		i.killAndWait()
	}
}

func TestPortsCloseWithoutDelay(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for _, kind := range []string{"plain", "plain-combined", "watching-advised"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			r := startPlain(t, kind, Config{})
			r.get("/?a")

			r.cancel()
			r.wait(nil)
			if notes, isSlow := r.savedNotes(), strings.Contains(r.logs.String(), slowStopHint); notes != "a" || isSlow {
				t.Errorf("saved notes = %q, and the stop was delayed: %v; want a without a delay", notes, isSlow)
			}
			r.wantCleanStops()
		})
	}
}

func TestSaveThatOutlastsTheLimitIsUnclean(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := startPlain(t, "watching-endless", Config{DrainLimit: 3 * time.Second}, saveFor(graceful.SaveTimeout))
	r.get("/?a")

	r.cancel()
	r.wait(nil)
	if record := r.sup.store.UncleanStop(); !strings.Contains(record, "still being written") {
		t.Errorf("unclean stop = %q, want the unfinished save", record)
	}
}

func TestRestartAwaitsASaveThatTheHostCannotSee(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	hidden := strings.ReplaceAll(filepath.Join(t.TempDir(), "notes"), "/", "!")
	const reaction = 3 * time.Second // less than its save
	r := startPlain(t, "watching-hidden", Config{Env: []string{"HIDDEN=" + hidden}}, watchOften, func(s *Supervisor) { s.timing.reaction = reaction })
	r.get("/?a")

	r.outdate()
	r.untilPortIsOpen()
	r.expectPage("after the restart", "a")
}

func TestPlainPluginStopsWithItsLastStream(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := startPlain(t, "plain", Config{})
	conn := r.node.await(t, webPort)
	defer conn.Close()
	responses := bufio.NewReader(conn)
	post := func(word string) {
		fmt.Fprintf(conn, "GET /?%s HTTP/1.1\r\nHost: x\r\n\r\n", word)
		testkit.Must(io.ReadAll(testkit.Must(http.ReadResponse(responses, nil)).Body))
	}
	post("a")

	r.cancel()
	time.Sleep(2 * graceful.PauseLimit)
	post("b")
	conn.Close()
	r.wait(nil)

	if got := r.savedNotes(); got != "ab" {
		t.Errorf("saved notes = %q, want ab", got)
	}
	r.wantCleanStops()
}

// outdate causes the same restart as a changed view, which needs Landlock.
func (r *rig) outdate() {
	r.t.Helper()
	old := r.sup.running()
	pid := old.pid()
	moveAway(r.t, old.data.path)
	r.untilReplaced(pid)
}

func (r *rig) untilPortIsOpen() {
	r.t.Helper()
	testkit.Until(r.t, "the running process has opened its port", func() bool { return len(r.sup.ports.openedBy(r.sup.running())) > 0 })
}

func TestRestartWithoutDataDoesNotWaitForTheOldProcess(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := startPlain(t, "plain-stuck", Config{Env: []string{"PREFIX=/blog"}}, watchOften)
	defer r.killAtEnd()
	r.get("/")

	r.outdate()
	if page, processes := r.get("/?a"), len(r.sup.Stats().Instances); page != "a" || processes != 2 {
		t.Errorf("page = %q with %d processes, want a while the old one still runs", page, processes)
	}
}

func TestRestartLosesNoData(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, test := range map[string]struct {
		kind   string
		config Config
	}{
		"state directory":       {"plain", Config{}},
		"unmanaged data":        {"plain", Config{UnmanagedData: true}},
		"named file":            {"plain", Config{Env: []string{"NOTES=" + filepath.Join(t.TempDir(), "notes")}}},
		"first file at its end": {"saver-silent", Config{}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startPlain(t, test.kind, test.config, watchOften, func(s *Supervisor) { s.timing.reaction = testkit.HangLimit })
			r.get("/?a")

			r.outdate()
			r.untilPortIsOpen()
			r.expectPage("after the restart", "a")
		})
	}
}

func TestRestartOfAPluginThatCannotOverlap(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := startPlain(t, "plain-single", Config{}, watchOften, func(s *Supervisor) { s.timing.reaction = 0 })
	defer r.killAtEnd()
	r.get("/")

	r.outdate()
	if page, restarts := r.get("/?a"), r.sup.Stats().Restarts; page != "a" || restarts != 0 {
		t.Errorf("page = %q after %d failures, want a after none", page, restarts)
	}
	if !strings.Contains(r.logs.String(), "does not start beside") {
		t.Error("the log lacks the failed start")
	}
}
