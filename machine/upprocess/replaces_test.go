package upprocess

import (
	"errors"
	"io/fs"
	"os"
	"testing"
	"time"
)

// TestRetirement checks that a replaced site stops only after it has received no message for longer
// than a LeaseSet's lifetime.
func TestRetirement(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	var r retirement
	if r.recordTraffic(1, start.Add(time.Hour)) || r.status() != nil {
		t.Error("retirement is active before begin")
	}
	if !r.begin(start) || r.begin(start.Add(time.Minute)) {
		t.Error("want begin to return true only on the first call")
	}
	for _, step := range []struct {
		after    time.Duration
		messages uint64
		over     bool
	}{{10 * time.Minute, 1, false}, {10*time.Minute + time.Second, 2, false}, {20 * time.Minute, 2, false}, {21*time.Minute + time.Second, 2, true}} {
		if over := r.recordTraffic(step.messages, start.Add(step.after)); over != step.over {
			t.Errorf("note after %v = %v, want %v", step.after, over, step.over)
		}
	}
	if s := r.status(); !s.Since.Equal(start) || s.Ends.Sub(s.Heard) != idleTimeout {
		t.Errorf("status = %+v, want the start time and an end idleTimeout after the last message", s)
	}
}

// TestRetiredSiteEnds checks that the process exits without an error once its replaced site is
// idle.
func TestRetiredSiteEnds(t *testing.T) {
	s := startSite(t)
	await(t, s, "the site is ready", func() bool { return allPassed(s.Watch()) })
	close(s.Sites()[0].retirement.idle)
	await(t, s, "the process has stopped", func() bool {
		_, err := os.Stat(s.Control())
		return errors.Is(err, fs.ErrNotExist)
	})
}

// TestErrorCodes checks the text by which all releases recognize a site that was removed.
func TestErrorCodes(t *testing.T) {
	if got, want := errNoSite.Error(), "no such site"; got != want {
		t.Errorf("error code = %q, want %q", got, want)
	}
}
