package serviceset

import (
	"context"
	"errors"
	"log/slog"
	"net"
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
	"github.com/onelease/onelease/machine/datamove"
	"github.com/onelease/onelease/test/testkit"
)

// A guardedSite has two plugins, which do not run.
type guardedSite struct {
	t      *testing.T
	dir    string
	set    *Set
	report fence.DataReport
	// recorded is the cluster's number of the live copy, and snapshot a copy of dir.
	recorded uint64
	snapshot string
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
	s.set.SetDialer(func(context.Context, string) (net.Conn, error) { return nil, errors.ErrUnsupported })
	s.report = s.set.GuardData(func(bool) {}).Follow(fence.LiveCopy{})
}

var leaderReports = map[string]fence.LiveCopy{
	"shared":            {Place: fence.Shared},
	"unchosen":          {Place: fence.Unchosen},
	"unsettled":         {Place: fence.Unsettled, HasData: true, Services: []string{"a"}},
	"outranked":         {Place: fence.Unsettled, HasData: true, IsOutranked: true},
	"chosen":            {Place: fence.Here, HasData: true, Command: "choose"},
	"chosen-empty":      {Place: fence.Here},
	"drained":           {Place: fence.Shared, IsDrained: true},
	"drained-unsettled": {Place: fence.Unsettled, HasData: true, IsDrained: true},
	"drained-elsewhere": {Place: fence.Elsewhere, HasData: true, Chosen: "east", IsDrained: true},
	"beside":            {Place: fence.Shared, Chosen: "east"},
	"one-of-three":      {Place: fence.Shared, HasFailover: true},
	"elsewhere":         {Place: fence.Elsewhere, HasData: true, Chosen: "east"},
	"lost":              {Place: fence.Lost, HasData: true, Command: "choose"},
	"lost-name":         {Place: fence.Lost, HasData: true, WasChosen: true, Command: "choose"},
	"lost-empty":        {Place: fence.Lost, Command: "choose"},
}

// do carries out steps, which are separated by spaces.
func (s *guardedSite) do(steps string) {
	data := plugindata.Of(s.dir, "a").Data()
	for step := range strings.FieldsSeq(steps) {
		switch live, isReport := leaderReports[step]; {
		case isReport:
			if live.HasData {
				live.Copy = s.recorded
			}
			s.report = s.set.guard.Follow(live)
		case step == "record":
			s.recorded = s.report.Copy
		case step == "command":
			s.recorded = 0
		case step == "carry":
			testkit.Check(s.t, s.set.storeOf("a").UpdateRecord(func(r *plugindata.Record) { r.CarriedTo = "east" }))
		case step == "receive":
			s.recorded = plugindata.NewCopyID()
			for _, u := range s.set.units {
				testkit.Check(s.t, u.beginReceiving(s.t.Context(), datamove.Service{}))
				testkit.WriteFile(s.t, filepath.Join(u.store().Data(), "file"), "received", 0o600)
				testkit.Check(s.t, u.store().EndReceiving("", plugindata.Record{Copy: s.recorded}))
			}
		case step == "snapshot":
			s.snapshot = filepath.Join(s.t.TempDir(), "site")
			testkit.Check(s.t, os.CopyFS(s.snapshot, os.DirFS(s.dir)))
		case step == "return":
			testkit.Check(s.t, errors.Join(os.RemoveAll(s.dir), os.CopyFS(s.dir, os.DirFS(s.snapshot))))
			s.start()
		case strings.HasPrefix(step, "lose="):
			testkit.Check(s.t, errors.Join(os.RemoveAll(filepath.Join(s.dir, step[len("lose="):])), os.MkdirAll(s.dir, 0o700)))
			s.start()
		case step == "forget": // as in a directory of 0.13
			for _, u := range s.set.units {
				testkit.Check(s.t, u.store().SetRecord(plugindata.Record{}))
			}
		case step == "run":
			for _, u := range s.set.units {
				u.finished.Store(true)
			}
		case step == "restart":
			s.start()
		case step == "write":
			testkit.WriteFile(s.t, filepath.Join(data, "file"), "content", 0o600)
		case step == "touch":
			testkit.WriteFile(s.t, filepath.Join(data, "file"), "", 0o600)
		case step == "ask":
			testkit.Check(s.t, os.MkdirAll(s.set.storeOf("a").Versions(), 0o700))
			s.t.Cleanup(s.set.storeOf("a").Use())
		case step == "delete":
			testkit.Check(s.t, os.RemoveAll(data))
		case step == "mount":
			testkit.Check(s.t, os.MkdirAll(filepath.Join(data, "lost+found"), 0o700))
		case step == "unmanage", step == "manage":
			s.set.units[0].UnmanagedData = step == "unmanage"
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
		"missing":  s.report.IsMissing,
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
		{"first files on a drained machine", "write drained", ""},
		{"first files after the drain", "write drained shared", "data"},
		{"first files on a drained machine, beside others", "write drained drained-unsettled", "held lacks prepared"},
		{"older files on a drained machine", "write restart drained", "data"},
		{"a list without a choice", "unchosen", "held"},
		{"a list without a choice, with files", "write unchosen", "data"},

		{"a part of the data", "write restart unsettled", "data prepared"},
		{"first files with the best claim", "write unsettled", "data prepared"},
		{"a part that is still unmanaged", "write unmanage unsettled", "data prepared"},
		{"a part whose plugin is yet to be added", "write remove unsettled", "data prepared"},
		{"an empty directory with the best claim", "ask unsettled", "data prepared"},
		{"an empty directory beside files", "ask unsettled outranked outranked", "held lacks prepared"},
		{"writes in memory beside files", "ask outranked write outranked", "held lacks prepared"},
		{"files beside files", "write restart outranked", "data prepared"},
		{"files that were unmanaged beside files", "unmanage shared write manage outranked", "data prepared"},
		{"first files that come second", "write outranked", "held lacks prepared"},
		{"first files that came second, after a restart", "write outranked restart unsettled", "held lacks prepared"},
		{"none of the data", "unsettled", "held lacks prepared"},
		{"a write just before the stop", "unsettled write unsettled", "held lacks prepared"},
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

		{"the recorded copy", "write chosen record chosen restart chosen", "data live"},
		{"the site's folder is lost", "write chosen record lose=. chosen", "data held lacks missing"},
		{"the folder of all services is lost", "write chosen record lose=services chosen", "data held lacks missing"},
		{"one service's folder is lost", "write chosen record lose=services/a chosen", "data held lacks missing"},
		{"a folder is lost before any record", "write chosen lose=. chosen", "data held lacks missing"},
		{"a folder of 0.13 is lost", "write chosen forget lose=services/a chosen", "data held lacks missing"},
		{"a directory of 0.13", "write chosen forget restart chosen record chosen", "data live"},
		{"the lost folder is back", "write chosen record snapshot lose=. chosen lost-name return lost-name chosen", "data live"},
		{"the lost folder has survived", "write chosen record snapshot lose=. chosen lost-name return lost-name", "data prepared"},
		{"a lost folder is given up", "write chosen record lose=. chosen lost-name command chosen record chosen", "data live"},
		{"a received copy", "elsewhere receive restart chosen", "data live"},
		{"a snapshot from before a move", "elsewhere snapshot receive chosen return chosen", "data held lacks missing"},
		{"a snapshot from before a command", "write chosen elsewhere snapshot chosen record return chosen", "data held lacks missing"},
		{"a snapshot from before the first file", "shared snapshot write shared record chosen return chosen", "data held lacks missing"},
		{"a snapshot of an earlier live copy", "write chosen record snapshot elsewhere receive chosen return chosen", "data held lacks missing"},
		{"a snapshot has not survived", "write chosen record snapshot elsewhere receive chosen return lost-name lost-name", "held lacks prepared"},
		{"a recorded plugin is removed", "write chosen record remove chosen", "live"},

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

func TestFirstReplyWaitsForThePlacement(t *testing.T) {
	for steps, want := range map[string]verdict{
		"shared":                                  placed,
		"shared mount":                            placed,
		"shared write":                            undecided,
		"shared ask":                              undecided,
		"unmanage shared write":                   placed,
		"write unsettled":                         undecided,
		"write restart unsettled":                 placed,
		"write outranked":                         refused,
		"write elsewhere":                         refused,
		"chosen-empty write chosen-empty":         undecided,
		"write chosen":                            placed,
		"begin-change write chosen":               placed,
		"write chosen shared":                     undecided,
		"write chosen record lose=. write chosen": refused,
	} {
		s := newGuardedSite(t)
		s.set.guard.verdictFor(s.set.units[0])
		s.do(steps)
		if got := s.set.guard.verdictFor(s.set.units[0]); got != want {
			t.Errorf("verdict after %q = %d, want %d", steps, got, want)
		}
	}
}

func TestOnlyUncarriedFilesAreUnmerged(t *testing.T) {
	for steps, want := range map[string]bool{
		"write chosen":                                            false,
		"write chosen elsewhere":                                  true,
		"write chosen elsewhere restart elsewhere":                true,
		"write chosen elsewhere delete elsewhere":                 false,
		"write chosen forget restart elsewhere":                   true,
		"write chosen forget restart drained-elsewhere elsewhere": false,
		"write chosen restart drained-elsewhere":                  true,
		"write chosen elsewhere chosen":                           false,
		"write chosen carry restart elsewhere":                    false,
		"write chosen carry chosen elsewhere":                     true,
		"write restart unsettled elsewhere":                       true,
		"write chosen elsewhere forget restart elsewhere":         false,
		"elsewhere elsewhere receive elsewhere":                   false,
		"write outranked outranked":                               false, // it has had no visitor
		"beside write beside":                                     true,
		"write chosen record lost-name lost":                      false,
		"write chosen record lost-name lost elsewhere":            true,
	} {
		s := newGuardedSite(t)
		s.do(steps)
		warnings := strings.Join(s.set.dataWarnings(s.set.storeOf("a")), "; ")
		if s.report.HasUnmerged != want || strings.Contains(warnings, "only copy of a write") != want {
			t.Errorf("after %q: unmerged = %v, warnings = %q; want unmerged = %v", steps, s.report.HasUnmerged, warnings, want)
		}
	}
}

func TestReplacedCopyHasATrueName(t *testing.T) {
	for steps, want := range map[string]string{
		"elsewhere":                     "",
		"write chosen carry elsewhere":  "data.outdated-20000101T000000.000Z",
		"write chosen elsewhere":        "data.unmerged-20000101T000000.000Z",
		"write chosen elsewhere forget": "data.unmerged-" + time.Now().UTC().Format("2006"),
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newGuardedSite(t)
			s.do(steps)
			time.Sleep(time.Hour)
			s.do("receive")

			store := s.set.storeOf("a")
			testkit.Must(store.Keep())
			got := strings.Join(slices.Concat(store.Kept(), store.Outdated(), store.Unmerged()), " ")
			if !strings.HasPrefix(filepath.Base(got), want) || (want == "") != (got == "") {
				t.Errorf("copies after %q and a move = %q, want %q", steps, got, want)
			}
		})
	}
}

func TestOnlyAnUnexpectedTieIsNamed(t *testing.T) {
	for steps, want := range map[string]bool{
		"run one-of-three write unsettled chosen":                 true,
		"run one-of-three write unsettled chosen restart chosen":  true,
		"run one-of-three ask write unsettled chosen":             false,
		"one-of-three write unsettled chosen":                     false, // it was still starting
		"run shared write unsettled chosen":                       false,
		"run one-of-three write unsettled chosen unmanage chosen": false,
	} {
		s := newGuardedSite(t)
		s.do(steps)
		if got := s.report.FirstFile; strings.HasSuffix(got, "/a/data/file") != want || (got != "") != want {
			t.Errorf("first file after %q = %q, want one = %v", steps, got, want)
		}
	}
}

func TestChangeWaitsForTheEndOfAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newGuardedSite(t)
		s.set.group = &group{ctx: t.Context()}
		s.do("write chosen")
		testkit.Check(t, s.set.stopForMove(t.Context(), "east"))
		go func() {
			time.Sleep(time.Second)
			s.do("run chosen")
		}()

		s.set.changeMu.Lock()
		defer s.set.newChange(Terms{}).end()
		if s.set.units[0].isHeld() {
			t.Error("a Change has begun while the live copy's plugins are held, so it would skip their trial")
		}
	})
}

func TestUndecidedMoveRefusesAChange(t *testing.T) {
	s := newGuardedSite(t)
	s.set.holder.hold(holding{reason: "moving", isMove: true})
	if err := (&Change{set: s.set, prev: s.set.units}).checkHeld(); !errors.Is(err, errMoveUndecided) {
		t.Errorf("change during a move's pause = %v, want errMoveUndecided", err)
	}
}

func TestRestoreSparesAnIntactService(t *testing.T) {
	for steps, want := range map[string]bool{
		"write chosen record lose=services/b chosen lost-name":            true,
		"write chosen record snapshot elsewhere receive return lost-name": false,
		"write chosen record lose=services chosen lost-name":              false,
		"write chosen record lost":                                        false,
	} {
		s := newGuardedSite(t)
		testkit.WriteFile(t, filepath.Join(s.set.storeOf("b").Data(), "file"), "content", 0o600)
		s.do(steps)
		if got := s.set.units[0].isIntact.Load(); got != want {
			t.Errorf("intact after %q = %v, want %v", steps, got, want)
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

	s.do("lost lost")
	if running[0].Err() != nil || running[1].Err() == nil || s.report.Prepared {
		t.Errorf("unmanaged: %v, managed: %v, prepared = %v; want only a stop of the second, in progress", running[0].Err(), running[1].Err(), s.report.Prepared)
	}
	s.set.holder.leave(s.set.units[1])
	s.do("lost")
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
