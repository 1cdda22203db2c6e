package serviceset

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/ownrouter/fence"
	"github.com/onelease/onelease/internal/testkit"
)

// A guardedSite has two plugins, which do not run.
type guardedSite struct {
	t   *testing.T
	dir string
	set *Set
}

func (s *guardedSite) start() {
	s.set = &Set{config: Config{Dir: s.dir}, log: slog.New(slog.DiscardHandler)}
	for _, name := range []string{"a", "b"} {
		s.set.units = append(s.set.units, &unit{set: s.set, Service: Service{Name: name}})
	}
	s.set.GuardData()
}

// do carries out a step: a start, a report of the leader, or else a write to the named service's directory.
func (s *guardedSite) do(step string) {
	places := map[string]fence.Place{"chosen": fence.Here, "listed": fence.Shared, "unlisted": fence.Elsewhere, "lost": fence.Lost}
	switch place, isReport := places[step]; {
	case isReport:
		s.set.guard.Follow(fence.LiveCopy{Place: place})
	case step == "start":
		s.start()
	case step == "mount":
		testkit.Check(s.t, os.MkdirAll(filepath.Join(plugindata.Of(s.dir, "a").Data(), "lost+found"), 0o700))
	case step == "unmanage":
		for _, u := range s.set.units {
			u.UnmanagedData = true
		}
	default:
		data := plugindata.Of(s.dir, step).Data()
		testkit.Check(s.t, os.MkdirAll(data, 0o700))
		testkit.WriteFile(s.t, filepath.Join(data, "file"), "", 0o600)
	}
}

func TestWhoLacksTheLostData(t *testing.T) {
	none, one, two := new(uint32(0)), new(uint32(1)), new(uint32(2))
	for name, c := range map[string]struct {
		steps       []string
		directories *uint32
		lacks, held bool
	}{
		"empty":                       {[]string{"start"}, one, true, true},
		"empty, without a count":      {[]string{"start"}, nil, true, true},
		"plugins without data":        {[]string{"start"}, none, false, false},
		"unmanaged, without a count":  {[]string{"start", "unmanage"}, nil, false, false},
		"copied before the start":     {[]string{"a", "start"}, one, false, true},
		"new volume":                  {[]string{"mount", "start"}, one, true, true},
		"copied to a new volume":      {[]string{"mount", "a", "start"}, one, false, true},
		"one of two copied":           {[]string{"a", "start"}, two, true, true},
		"rebooted during the copy":    {[]string{"start", "lost", "a", "start"}, one, true, true},
		"rebooted unlisted standby":   {[]string{"start", "a", "unlisted", "start"}, one, true, true},
		"listed standby":              {[]string{"start", "unlisted", "listed"}, one, false, true},
		"only the balancers are lost": {[]string{"start", "chosen"}, one, false, false},
	} {
		s := &guardedSite{t: t, dir: t.TempDir()}
		for _, step := range c.steps {
			s.do(step)
		}
		report := s.set.guard.Follow(fence.LiveCopy{Place: fence.Lost, Directories: c.directories})
		if held := s.set.units[0].awaitedData() != nil; report.LacksData != c.lacks || held != c.held {
			t.Errorf("%s: lacks the data: %v, held: %v; want %v and %v", name, report.LacksData, held, c.lacks, c.held)
		}
	}
}

func TestOnlyAFormerLiveCopySavesAtALoss(t *testing.T) {
	for first, saves := range map[string]bool{"chosen": true, "listed": false} {
		s := &guardedSite{t: t, dir: t.TempDir()}
		s.start()
		running, hold := context.WithCancelCause(t.Context())
		s.set.units[0].hold.Store(&hold)
		s.do(first)
		s.do("unlisted")
		if running.Err() != nil {
			t.Fatalf("%s: the plugin was stopped without a loss", first)
		}

		report := s.set.guard.Follow(fence.LiveCopy{Place: fence.Lost})
		cause := context.Cause(running)
		if report.Prepared || cause == nil || errors.Is(cause, fence.ErrDataAwaited) == saves {
			t.Errorf("%s: %+v with the cause %v, want a stop in progress that saves: %v", first, report, cause, saves)
		}
	}
}

func TestHeldPluginIsNotRemoved(t *testing.T) {
	s := &guardedSite{t: t, dir: t.TempDir()}
	s.start()
	removal := &Change{set: s.set, prev: s.set.units}
	s.do("lost")
	if err := removal.checkHeld(); !errors.Is(err, fence.ErrDataAwaited) {
		t.Errorf("removal while the data is awaited: %v, want ErrDataAwaited", err)
	}
	s.do("chosen")
	testkit.Check(t, removal.checkHeld())
}
