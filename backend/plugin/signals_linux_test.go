package plugin

import (
	"context"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// withSkew sets how long the Supervisor waits for its own stop after a plugin's signal.
func withSkew(skew time.Duration) func(*Supervisor) {
	return func(s *Supervisor) { s.timing.signalSkew = skew }
}

func (r *rig) signal(pid int, signal syscall.Signal) {
	r.t.Helper()
	testkit.Check(r.t, syscall.Kill(pid, signal))
}

func (r *rig) savedNotes() string {
	return notesIn([]string{r.sup.store.Data()})[0]
}

func TestSIGTERMRestartsAPlugin(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for kind, want := range map[string]string{"saver-asks": "a", "saver-notified": "a", "plain": "a", "plain-none": ""} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			r := startPlain(t, kind, Config{}, withSkew(0))
			r.get("/?a")

			pid := r.pid()
			r.signal(pid, syscall.SIGTERM)
			r.untilReplaced(pid)
			r.untilPortIsOpen()
			r.expectPage("after the restart", want)
			testkit.Until(t, "the restart is counted", func() bool { return r.sup.Stats().Restarts == 1 })
			r.wantCleanStops()
		})
	}
}

func TestSIGTERMDuringTheHostsStop(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, signalBoth := range map[string]func(r *rig, pid int){
		"before": func(r *rig, pid int) {
			r.signal(pid, syscall.SIGTERM)
			time.Sleep(100 * time.Millisecond)
			r.cancel()
		},
		"after": func(r *rig, pid int) {
			r.cancel()
			r.untilLogged("draining plugin")
			r.signal(pid, syscall.SIGTERM)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startPlain(t, "saver-asks", Config{}, withSkew(testkit.HangLimit))
			download := r.send("GET /download?a HTTP/1.0\r\n\r\n")
			testkit.Must(download.Read(make([]byte, 1)))

			signalBoth(r, r.pid())
			time.Sleep(2 * graceful.PauseLimit)
			if open := r.sup.Stats().StreamsOpen; open != 1 {
				t.Errorf("open streams = %d, want the download to get the drain limit", open)
			}
			download.Close()
			r.wait(nil)

			if notes, restarts := r.savedNotes(), r.sup.Stats().Restarts; notes != "a" || restarts != 0 {
				t.Errorf("saved notes = %q after %d restarts, want a after none", notes, restarts)
			}
			r.wantCleanStops()
		})
	}
}

func TestAnnouncedStopCountsBeforeTheCancellation(t *testing.T) {
	var isAnnounced atomic.Bool
	s := &Supervisor{serveCtx: graceful.WithAnnouncement(context.Background(), isAnnounced.Load)}
	before := s.stopsToo()
	isAnnounced.Store(true)
	if after := s.stopsToo(); before || !after {
		t.Errorf("stopsToo = %v and then %v, want true only after the announcement", before, after)
	}
}

// TestDeathBySignal has a plugin without data, which does not catch SIGTERM.
func TestDeathBySignal(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, test := range map[string]struct {
		skew      time.Duration
		isUnclean bool
	}{
		"just before a stop": {testkit.HangLimit, true},
		"long before a stop": {0, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := start(t, Config{Path: smallProgram(t, "good"), Dir: t.TempDir()}, withSkew(test.skew))
			pid := r.untilRunning()
			r.signal(pid, syscall.SIGTERM)
			r.untilReplaced(pid)
			r.stop()

			record := r.sup.store.UncleanStop()
			if strings.Contains(record, "signal: terminated") != test.isUnclean {
				t.Errorf("unclean stop = %q, want the signal = %v", record, test.isUnclean)
			}
		})
	}
}

func TestSIGTERMEndsACandidate(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := startPlain(t, "plain-none", Config{}, withSkew(0))
	refused := make(chan error)
	go func() {
		refused <- r.sup.ReloadFrom(t.Context(), Config{Name: "site", Path: smallProgram(t, "plain-portless")})
	}()
	r.untilLogged("migrating")

	r.signal(r.sup.Stats().Instances[0].PID, syscall.SIGTERM)
	if err := <-refused; err == nil || !strings.Contains(err.Error(), "SIGTERM") {
		t.Errorf("ReloadFrom = %v, want a refusal that names the signal", err)
	}
}
