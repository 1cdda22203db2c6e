package stops

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A kind is a way to build and to run the application.
type kind struct {
	name     string
	release  releases.Release // of a Go plugin's package backend; empty for this one
	isLinked bool
	isPython bool
	isServer bool // it runs ServeSocket, by the key command
	isPlain  bool // it runs ServePlain
}

var kinds = []kind{
	{name: "plugin"},
	{name: "linked", isLinked: true},
	{name: "Python", isPython: true},
	{name: "command", isServer: true},
	{name: "0.10", release: "0.10"},
	{name: "0.9", release: "0.9"},
}

// A result is what a stop leaves.
type result struct {
	journal string // the words between the request and the next start
	reason  string // why the stop is unclean, or ""
}

// An obstacle is what the application is doing when it is stopped.
type obstacle struct {
	path   string // the request that causes it
	isSlow bool   // the command and the status must say that they wait
	want   result
	// wantOld is for Go plugins of 0.9 and 0.10. Where it differs, a plugin must be rebuilt.
	wantOld result
}

var obstacles = []obstacle{
	{path: "/feed", want: result{journal: "saved"}, wantOld: result{journal: "saved"}},
	{path: "/work", want: result{journal: "worked saved"}, wantOld: result{journal: "saved"}},
	{path: "/stuck-feed", want: result{journal: "saved", reason: "abandoned 1 running handler"}, wantOld: result{journal: "saved"}},
	{path: "/slow-save", isSlow: true, want: result{journal: "saved"}, wantOld: result{journal: "saved"}},
	{path: "/failed-save", want: result{reason: "cannot save the notes"}},
}

// A cause is a reason for a stop. Its function returns what the command has printed, once the application has started again.
type cause struct {
	name       string
	stop       func(*site) string
	hasCommand bool
	isOwn      bool // Onelease itself stops, which is the only cause for a linked program
}

// causes follow each other on one site. After apply, its own file no longer counts.
var causes = []cause{
	{name: "backup", hasCommand: true, stop: (*site).backUp},
	{name: "plugin reload", hasCommand: true, stop: func(s *site) string { return s.run("plugin", "reload", "app") }},
	{name: "reload", hasCommand: true, stop: func(s *site) string {
		s.configure()
		return s.run("reload")
	}},
	{name: "changed view", stop: func(s *site) string {
		s.visit("/fall-ill")
		testkit.WriteFile(s.t, filepath.Join(s.home, "new-file"), "", 0o600)
		return ""
	}},
	{name: "release", hasCommand: true, stop: func(s *site) string {
		definition := testkit.WriteFile(s.t, filepath.Join(s.home, "sites.toml"), s.nextService(), 0o600)
		return s.run("apply", "--yes", definition)
	}},
	{name: "own stop", isOwn: true, stop: (*site).restart},
}

// TestStops runs the table: each kind, with each obstacle, for each cause.
func TestStops(t *testing.T) {
	switches.SkipUnlessLong(t)
	w := newWorld(t)

	var sites sync.WaitGroup // they mostly wait, so the limit of t.Parallel would be too low
	for _, k := range kinds {
		sites.Go(func() { t.Run(k.name, func(t *testing.T) { testKind(t, w, k) }) })
	}
	sites.Wait()
}

func testKind(t *testing.T, w *world, k kind) {
	program := k.build(t)

	var sites sync.WaitGroup
	for _, o := range obstacles {
		sites.Go(func() {
			t.Run(o.path[1:], func(t *testing.T) { w.startSite(t, k, program).checkCauses(o) })
		})
	}
	sites.Wait()
}

func (s *site) checkCauses(o obstacle) {
	for _, c := range causes {
		if c.isOwn || !s.kind.isLinked {
			s.checkCell(c, o)
		}
	}
}

func (s *site) checkCell(c cause, o obstacle) {
	want := o.want
	if s.kind.release != "" {
		want = o.wantOld
	}
	if s.kind.isServer && o.path == "/stuck-feed" { // Onelease cannot see its handlers
		want.reason = ""
	}
	s.prepare(o.path)
	journaled, logged := len(s.journal()), len(s.log())

	notices := s.watchNotices()
	printed := c.stop(s)
	words := s.awaitStart(journaled)
	status := notices()
	log := s.log()[logged:]

	if got := strings.Join(words, " "); got != want.journal {
		s.t.Errorf("%s: journal = %q, want %q", c.name, got, want.journal)
	}
	if !slices.ContainsFunc(strings.Split(log, "\n"), func(line string) bool { return strings.Contains(line, "saving") && strings.Contains(line, "WARN") }) {
		s.t.Errorf("%s: the log lacks the application's warning at its level:\n%s", c.name, log)
	}
	if o.isSlow {
		s.wantText(c, "status during the stop", status, s.kind.limit())
	}
	if o.isSlow && !c.isOwn {
		s.wantText(c, "status during the stop", status, "paused for") // which moves no live copy
	}
	if o.isSlow && c.hasCommand {
		s.wantText(c, "command", printed, s.kind.limit())
	}

	if want.reason == "" {
		s.wantNoWarning(c.name, printed+log)
		return
	}
	s.wantText(c, "log", log, want.reason)
	if c.hasCommand {
		s.wantText(c, "command", printed, want.reason)
	}
	if check := s.check("data"); check.OK || !strings.Contains(check.Text, want.reason) {
		s.t.Errorf("%s: check of the data = %+v, want a warning with %q", c.name, check, want.reason)
	}
	testkit.Check(s.t, os.Remove(s.data().StopRecord())) // as the warning says
	s.wantNoWarning("removal of the record after "+c.name, "")
}

// limit returns how a notice names the default limit and its setting.
func (k kind) limit() string {
	if k.isLinked {
		return "45s (Config.Patience)"
	}
	return "5m10s (drain-limit + 10s)"
}

func (s *site) wantText(c cause, what, got, want string) {
	if !strings.Contains(got, want) {
		s.t.Errorf("%s: %s lacks %q:\n%s", c.name, what, want, got)
	}
}

func (s *site) wantNoWarning(step, output string) {
	if text := output + s.check("data").Text; strings.Contains(text, "cleanly") {
		s.t.Errorf("%s: a clean stop is reported as unclean:\n%s", step, text)
	}
}

func (s *site) backUp() string {
	archive := filepath.Join(s.t.TempDir(), "data.tar")
	defer os.Remove(archive)
	return s.run("plugin", "backup", "app", archive)
}

// TestKills checks the two kills that can interrupt a save: by Onelease at the limit, and of Onelease.
func TestKills(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	w := newWorld(t)
	s := w.startSite(t, kinds[0], kinds[0].build(t))

	s.prepare("/slow-save")
	s.terminate()
	record := s.data().StopRecord()
	testkit.Until(t, "the record of a slow stop", func() bool { return strings.TrimSpace(string(testkit.Must(os.ReadFile(record)))) != "" })
	s.kill()

	s.drainLimit = "1s"
	s.configure()
	s.launch()
	s.wantText(cause{name: "kill of Onelease"}, "check", s.check("data").Text, "Onelease exited before the service had stopped")

	s.prepare("/slow-save")
	const reason = "was ended after 11s (drain-limit + 10s)"
	s.wantText(cause{name: "kill at the limit"}, "command", s.run("plugin", "reload", "app"), reason)

	testkit.Check(t, os.Remove(record)) // as the warning says
	s.wantNoWarning("removal of the record", "")
}

// TestCrashOfOnelease kills Onelease, and starts it again while its plugin is still saving.
func TestCrashOfOnelease(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	w := newWorld(t)

	var sites sync.WaitGroup // they mostly wait
	defer sites.Wait()
	for _, test := range []struct {
		kind          kind
		path, journal string
	}{
		{kinds[0], "/slow-save", "saved"},
		{kinds[0], "/work", "worked saved"},
		{kind{name: "command", isServer: true}, "/slow-save", "saved"},
		{kind{name: "plain", isPlain: true}, "/slow-save", "saved"},
	} {
		sites.Go(func() {
			t.Run(test.kind.name+test.path, func(t *testing.T) {
				s := w.startSite(t, test.kind, test.kind.build(t))
				s.prepare(test.path)
				journaled := len(s.journal())

				s.kill()
				s.launch()
				if got := strings.Join(s.awaitStart(journaled), " "); got != test.journal {
					t.Errorf("journal before the next start = %q, want %q", got, test.journal)
				}
				s.wantNoWarning("crash", "")
			})
		})
	}
}
