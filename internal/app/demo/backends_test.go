package demo

import (
	"strings"
	"testing"
	"time"
)

// TestBackendKilled: later requests are answered by the other, and of those under way only
// its own are lost.
func TestBackendKilled(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	cfg := config(30*time.Second, Sticky, killBackend)
	cfg.Backends = 2
	out, progress, err := runDemo(t, cfg, 0)
	r := parse(t, out)
	if err == nil && r.Streams.BackendLost == r.Streams.Opened {
		// Eight random Destinations all hash to one backend in 1 run of 128.
		out, progress, err = runDemo(t, cfg, 0)
		r = parse(t, out)
	}
	if err != nil || r.Requests.Lost > 0 || !r.LeaseSet.InNetDB {
		t.Errorf("%v, requests %+v", err, r.Requests)
	}
	if s := r.Streams; s.BackendLost < 1 || s.BackendLost == s.Opened || s.Broken+s.Unreachable > 0 || !s.HashOK {
		t.Errorf("streams %+v", s)
	}
	if len(r.Events) != 1 || r.Events[0].Kind != killBackend || r.Events[0].LeasesGoneMS != nil || r.Events[0].RecoveredMS == nil {
		t.Fatalf("events in %s", out)
	}
	if took := *r.Events[0].RecoveredMS; took > 5000 {
		t.Errorf("all remotes are answered again after %d ms", took)
	}
	if said := "killed " + r.Events[0].Target; !strings.Contains(progress, said) {
		t.Errorf("%q was not shown", said)
	}
}

// TestBackendsBesideRouters: with several backends the rest is as with one.
func TestBackendsBesideRouters(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	cfg := config(30*time.Second, Sticky, killRouter)
	cfg.Backends = 3
	out, _, err := runDemo(t, cfg, 0)
	r := parse(t, out)
	if s := r.Streams; err != nil || r.Requests.Lost > 0 || s.Survived < 1 || s.Broken+s.Unreachable+s.BackendLost > 0 {
		t.Errorf("%v, requests %+v, streams %+v", err, r.Requests, s)
	}
}
