package upd

import (
	"errors"
	"io/fs"
	"os"
	"testing"
	"time"
)

// A site that another process has taken over ends when nobody was heard for longer than a LeaseSet
// lives, and no sooner.
func TestRetirement(t *testing.T) {
	began := time.Unix(1_800_000_000, 0)
	var r retirement
	if r.note(1, began.Add(time.Hour)) || r.status() != nil {
		t.Error("a site ends that publishes")
	}
	if !r.begin(began) || r.begin(began.Add(time.Minute)) {
		t.Error("it retires once")
	}
	for _, step := range []struct {
		after    time.Duration
		messages uint64
		over     bool
	}{{10 * time.Minute, 1, false}, {10*time.Minute + time.Second, 2, false}, {20 * time.Minute, 2, false}, {21*time.Minute + time.Second, 2, true}} {
		if over := r.note(step.messages, began.Add(step.after)); over != step.over {
			t.Errorf("after %v: over %v", step.after, over)
		}
	}
	if s := r.status(); !s.Since.Equal(began) || s.Ends.Sub(s.Heard) != idleTimeout {
		t.Errorf("status %+v", s)
	}
}

// Then the process ends without an error.
func TestRetiredSiteEnds(t *testing.T) {
	s := startSite(t)
	await(t, s, "it is ready", func() bool { return well(s.Watch()) })
	close(s.Sites()[0].retirement.idle)
	await(t, s, "it has ended", func() bool {
		_, err := os.Stat(s.Control())
		return errors.Is(err, fs.ErrNotExist)
	})
}
