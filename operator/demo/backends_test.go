package demo

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
)

// TestBackendKilled checks that killing a backend loses only its own requests in flight, and that
// the other backend answers later requests.
func TestBackendKilled(t *testing.T) {
	switches.SkipUnlessLong(t)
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
		t.Errorf("Run error = %v, requests = %+v; want none lost and the LeaseSet in the netDB", err, r.Requests)
	}
	if s := r.Streams; s.BackendLost < 1 || s.BackendLost == s.Opened || s.Broken+s.Unreachable > 0 || !s.HashOK {
		t.Errorf("streams = %+v, want only those of the killed backend lost", s)
	}
	if len(r.Events) != 1 || r.Events[0].Kind != killBackend || r.Events[0].LeasesGoneMS != nil || r.Events[0].RecoveredMS == nil {
		t.Fatalf("want one backend kill with a recovery time in %s", out)
	}
	if took := *r.Events[0].RecoveredMS; took > 5000 {
		t.Errorf("recovery took %d ms, want at most 5000", took)
	}
	if want := "killed " + r.Events[0].Target; !strings.Contains(progress, want) {
		t.Errorf("progress does not contain %q", want)
	}
}

// TestBackendsBesideRouters checks that streams also survive a killed router when there are several
// backends.
func TestBackendsBesideRouters(t *testing.T) {
	switches.SkipUnlessLong(t)
	cfg := config(30*time.Second, Sticky, killRouter)
	cfg.Backends = 3
	out, _, err := runDemo(t, cfg, 0)
	r := parse(t, out)
	if s := r.Streams; err != nil || r.Requests.Lost > 0 || s.Survived < 1 || s.Broken+s.Unreachable+s.BackendLost > 0 {
		t.Errorf("Run error = %v, requests = %+v, streams = %+v; want nothing lost", err, r.Requests, s)
	}
}
