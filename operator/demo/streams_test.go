package demo

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
)

// TestYoung kills a router whose visitors' sessions are only seconds old. The visitors stall until
// their sessions are two minutes old. The demo must report this and keep running until they
// recover.
func TestYoung(t *testing.T) {
	switches.SkipUnlessLong(t)
	cfg := config(30*time.Second, Sticky, killRouter)
	cfg.Age = 0
	start := time.Now()
	out, progress, err := runDemo(t, cfg, 0)
	r := parse(t, out)
	if s := r.Streams; err != nil || s.Survived < 1 || s.Broken+s.Unreachable > 0 || !s.HashOK || r.Requests.Lost > 0 {
		t.Errorf("Run error = %v, streams = %+v, requests = %+v; want nothing lost", err, s, r.Requests)
	}
	if want := "until their sessions are two minutes old"; !strings.Contains(progress, want) {
		t.Errorf("progress does not contain %q:\n%s", want, progress)
	}
	t.Logf("%v of real time", time.Since(start))
}

// TestDrained checks that draining a router cuts no request or stream, even if no other router can
// reach its visitors.
func TestDrained(t *testing.T) {
	switches.SkipUnlessLong(t)
	for unpublished, duration := range map[bool]time.Duration{false: 3 * time.Minute, true: 30 * time.Second} {
		cfg := config(duration, Sticky, killDrain)
		cfg.Routers = 2
		cfg.Unpublished = unpublished
		out, _, err := runDemo(t, cfg, 0)
		r := parse(t, out)
		if q := r.Requests; err != nil || q.Lost+q.Cut > 0 {
			t.Errorf("unpublished %v: Run error = %v, requests = %+v; want none lost or cut", unpublished, err, q)
		}
		if s := r.Streams; s.Survived < 1 || s.Broken+s.Unreachable > 0 || !s.HashOK {
			t.Errorf("unpublished %v: streams = %+v, want none lost", unpublished, s)
		}
		if len(r.Events) != 1 || r.Events[0].Kind != killDrain || r.Events[0].LeasesGoneMS == nil {
			t.Fatalf("unpublished %v: events = %+v, want one drain that removed the leases", unpublished, r.Events)
		}
		if emptied := r.Events[0].EmptiedMS != nil; emptied == unpublished {
			t.Errorf("unpublished %v: router emptied = %v, want %v", unpublished, emptied, !unpublished)
		}
	}
}

// TestUnpublishedKilled checks that unpublished visitors become unreachable when their router is
// killed.
func TestUnpublishedKilled(t *testing.T) {
	switches.SkipUnlessLong(t)
	cfg := config(30*time.Second, Sticky, killRouter)
	cfg.Unpublished = true
	out, _, err := runDemo(t, cfg, 0)
	r := parse(t, out)
	if s := r.Streams; err != nil || s.Unreachable < 1 || s.Survived+s.Broken > 0 || !s.HashOK {
		t.Errorf("Run error = %v, streams = %+v; want the affected streams reported as unreachable", err, s)
	}
}
