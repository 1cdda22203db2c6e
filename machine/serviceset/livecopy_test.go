package serviceset

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/test/testkit"
)

// A guardedSite has two plugins, which do not run.
type guardedSite struct {
	t      *testing.T
	dir    string
	set    *Set
	report fence.DataReport
}

func newGuardedSite(t *testing.T) *guardedSite {
	s := &guardedSite{t: t, dir: t.TempDir()}
	s.start()
	return s
}

func (s *guardedSite) start() {
	s.set = &Set{config: Config{Dir: s.dir}, log: slog.New(slog.DiscardHandler)}
	for _, name := range []string{"a", "b"} {
		s.set.units = append(s.set.units, &unit{set: s.set, Service: Service{Name: name}})
	}
	s.report = s.set.GuardData(func(bool) {}).Follow(fence.LiveCopy{})
}

var leaderReports = map[string]fence.LiveCopy{
	"shared":       {Place: fence.Shared},
	"unchosen":     {Place: fence.Unchosen},
	"unsettled":    {Place: fence.Unsettled, HasData: true, Services: []string{"a"}},
	"outranked":    {Place: fence.Unsettled, HasData: true, IsOutranked: true},
	"chosen":       {Place: fence.Here, HasData: true},
	"chosen-empty": {Place: fence.Here},
	"elsewhere":    {Place: fence.Elsewhere, HasData: true, Chosen: "east"},
	"lost":         {Place: fence.Lost, HasData: true, Command: "choose"},
	"lost-name":    {Place: fence.Lost, HasData: true, WasChosen: true, Command: "choose"},
	"lost-empty":   {Place: fence.Lost, Command: "choose"},
}

// do carries out steps, which are separated by spaces.
func (s *guardedSite) do(steps string) {
	data := plugindata.Of(s.dir, "a").Data()
	for step := range strings.FieldsSeq(steps) {
		switch live, isReport := leaderReports[step]; {
		case isReport:
			s.report = s.set.guard.Follow(live)
		case step == "restart":
			s.start()
		case step == "write":
			testkit.WriteFile(s.t, filepath.Join(data, "file"), "content", 0o600)
		case step == "touch":
			testkit.WriteFile(s.t, filepath.Join(data, "file"), "", 0o600)
		case step == "ask":
			testkit.Check(s.t, os.MkdirAll(s.set.dirOf("a").Versions(), 0o700))
			s.t.Cleanup(s.set.dirOf("a").Use())
		case step == "delete":
			testkit.Check(s.t, os.RemoveAll(data))
		case step == "mount":
			testkit.Check(s.t, os.MkdirAll(filepath.Join(data, "lost+found"), 0o700))
		case step == "unmanage":
			s.set.units[0].UnmanagedData = true
		case step == "remove":
			s.set.units = s.set.units[1:]
		case step == "begin-change", step == "end-change":
			s.set.holder.setFrozen(step == "begin-change")
		default:
			s.t.Fatalf("unknown step %q", step)
		}
	}
}

func (s *guardedSite) describe() string {
	var facts []string
	for fact, holds := range map[string]bool{
		"data":     s.report.HasData,
		"held":     s.set.units[len(s.set.units)-1].isHeld(),
		"lacks":    s.report.LacksData,
		"live":     s.report.IsLive,
		"prepared": s.report.Prepared,
	} {
		if holds {
			facts = append(facts, fact)
		}
	}
	slices.Sort(facts)
	return strings.Join(facts, " ")
}

func TestWhichFilesAreTheSitesData(t *testing.T) {
	for _, c := range []struct{ name, steps, want string }{
		{"no files", "shared", ""},
		{"files", "write shared", "data"},
		{"files before any leader", "write restart", "data"},
		{"a new volume", "mount shared", ""},
		{"unmanaged files", "write unmanage shared", ""},
		{"a list without a choice", "unchosen", "held"},
		{"a list without a choice, with files", "write unchosen", "data"},

		{"a part of the data", "write unsettled", "data prepared"},
		{"a part that is still unmanaged", "write unmanage unsettled", "data prepared"},
		{"a part whose plugin is yet to be added", "write remove unsettled", "data prepared"},
		{"an empty directory with the best claim", "ask unsettled", "data prepared"},
		{"an empty directory beside files", "ask unsettled outranked outranked", "held lacks prepared"},
		{"writes in memory beside files", "ask outranked write outranked", "data prepared"},
		{"files beside files", "write outranked", "data prepared"},
		{"none of the data, still stopping", "unsettled", "held lacks"},
		{"none of the data", "unsettled unsettled", "held lacks prepared"},
		{"a write just before the stop", "unsettled write unsettled", "data prepared"},
		{"an empty save at the stop", "unsettled touch unsettled", "held lacks prepared"},
		{"a copy in progress", "unsettled unsettled write unsettled", "held lacks prepared"},
		{"data that a revert has removed", "write unsettled delete unsettled", "prepared"},

		{"an older copy", "write chosen elsewhere", "held"},
		{"an older copy after a restart", "write chosen elsewhere restart", ""},
		{"an older copy beside split data", "write elsewhere unsettled unsettled", "held lacks prepared"},
		{"an older copy that is chosen", "write elsewhere chosen", "data live"},
		{"the end of the choice", "elsewhere shared", ""},

		{"chosen without data", "chosen-empty", "live"},
		{"emptied by the plugin", "write chosen delete chosen restart chosen", "data live"},
		{"chosen to start empty", "elsewhere chosen restart chosen", "data live"},
		{"the plugin is removed", "write chosen remove chosen", "live"},
		{"the plugin becomes unmanaged", "write chosen unmanage chosen", "live"},
		{"a removal on trial", "write chosen begin-change remove chosen", "data live"},
		{"data on trial", "chosen-empty begin-change write chosen", "data live"},
		{"reverted data", "chosen-empty begin-change write chosen delete end-change chosen", "live"},
		{"a trial is not stopped", "begin-change elsewhere", ""},
		{"an installation is not started", "elsewhere begin-change shared", "held"},

		{"a loss", "lost lost", "held lacks prepared"},
		{"a loss, with files", "write restart lost lost", "held lacks prepared"},
		{"a loss without data", "lost-empty", "prepared"},
		{"the lost directory itself", "ask write chosen restart lost-name", "data prepared"},
		{"a new directory with its name", "write lost-name lost-name", "held lacks prepared"},
		{"an older copy with its name", "ask write elsewhere lost-name", "held lacks prepared"},
	} {
		s := newGuardedSite(t)
		s.do(c.steps)
		if got := s.describe(); got != c.want {
			t.Errorf("%s: state after %q = %q, want %q", c.name, c.steps, got, c.want)
		}
	}
}

func TestOnlyKeptLiveDataBeginsADeployment(t *testing.T) {
	for steps, want := range map[string]bool{
		"write chosen remove shared":    true,
		"write elsewhere remove shared": false,
		"chosen remove shared":          false,
		"write chosen":                  false,
	} {
		s := newGuardedSite(t)
		s.do(steps)
		if got := s.set.BringsData([]Service{{Name: "a"}, {Name: "b"}}); got != want {
			t.Errorf("brings data after %q = %v, want %v", steps, got, want)
		}
	}
}

func TestHoldStopsOnlyManagedPlugins(t *testing.T) {
	s := newGuardedSite(t)
	s.do("unmanage")
	var running []context.Context
	for _, u := range s.set.units {
		ctx, stop := context.WithCancel(t.Context())
		s.set.holder.enter(u, stop)
		running = append(running, ctx)
	}

	s.do("unsettled unsettled")
	if running[0].Err() != nil || running[1].Err() == nil || s.report.Prepared {
		t.Errorf("unmanaged: %v, managed: %v, prepared = %v; want only a stop of the second, in progress", running[0].Err(), running[1].Err(), s.report.Prepared)
	}
	s.set.holder.leave(s.set.units[1])
	s.do("unsettled")
	if !s.report.Prepared {
		t.Error("not prepared after the managed plugin has exited")
	}
}

func TestFirstStartWaitsForTheOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, ownerSettles := range []bool{true, false} {
			s := newGuardedSite(t)
			live := fence.LiveCopy{Place: fence.Shared, AwaitsOwner: true}
			s.set.guard.Follow(live)
			time.Sleep(ownerTimeout - time.Second)
			s.set.guard.Follow(live)
			if syncs.IsClosed(s.set.guard.informed) {
				t.Fatal("the services may start before the owner's")
			}

			live.AwaitsOwner = !ownerSettles
			if !ownerSettles {
				time.Sleep(time.Second)
			}
			s.set.guard.Follow(live)
			if !syncs.IsClosed(s.set.guard.informed) {
				t.Errorf("owner settles = %v: the services still wait", ownerSettles)
			}
		}
	})
}

func TestPluginIsNotRemovedWhileItsDataIsLost(t *testing.T) {
	s := newGuardedSite(t)
	removal := &Change{set: s.set, prev: s.set.units}
	s.do("lost")
	if err := removal.checkHeld(); !errors.Is(err, fence.ErrDataAwaited) {
		t.Errorf("removal while the data is awaited: %v, want ErrDataAwaited", err)
	}
	for _, step := range []string{"elsewhere", "chosen"} {
		s.do(step)
		testkit.Check(t, removal.checkHeld())
	}
}

func TestOlderCopyIsNoLoss(t *testing.T) {
	for steps, want := range map[string]int{"write chosen": 1, "write elsewhere": 0} {
		s := newGuardedSite(t)
		s.do(steps)
		if losses := s.set.DataLosses(nil); len(losses) != want {
			t.Errorf("losses of a removal after %q = %q, want %d", steps, losses, want)
		}
	}
}
