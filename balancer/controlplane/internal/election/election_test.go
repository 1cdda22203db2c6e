package election

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
)

var now = time.Unix(1_800_000_000, 0)

func ago(seconds int) time.Time { return now.Add(-time.Duration(seconds) * time.Second) }

// A scene is an Election among three healthy machines, of which m1 is the owner.
type scene struct {
	Election
	m1, m2, m3 *Candidate
}

func newScene(exclusive bool) *scene {
	s := &scene{Election: Election{Now: now, Owner: "m1", Known: []string{"m1", "m2", "m3"}, Exclusive: exclusive}}
	for _, name := range s.Known {
		s.Candidates = append(s.Candidates, &Candidate{Name: name, Since: ago(3600), SharesVisitors: true})
	}
	s.m1, s.m2, s.m3 = s.Candidates[0], s.Candidates[1], s.Candidates[2]
	s.m1.Owns, s.m1.HasSessions, s.m1.Permitted = true, true, true
	if exclusive {
		s.Choice = ledger.Choice{Machines: s.Known, Chosen: "m1"}
	}
	return s
}

// An event changes a scene.
type event func(*scene)

// lasting lets the machines' health have been the same for some seconds.
func lasting(seconds int) event {
	return func(s *scene) {
		for _, c := range s.Candidates {
			if s.Outdoes(c) {
				c.BetterSince = ago(seconds)
			}
		}
	}
}

// absent disconnects m1 some seconds ago.
func absent(seconds int) event {
	return func(s *scene) {
		s.Candidates = s.Candidates[1:]
		s.AbsentSince = ago(seconds)
	}
}

func failing(names ...string) event {
	return func(s *scene) {
		for _, name := range names {
			s.Find(name).Failed++
			s.Find(name).NoService = true
		}
	}
}

func recovered(seconds int, names ...string) event {
	return func(s *scene) {
		for _, name := range names {
			s.Find(name).Recovering = true
			s.Find(name).Since = ago(seconds)
		}
	}
}

func wrongClock(names ...string) event {
	return func(s *scene) {
		for _, name := range names {
			s.Find(name).WrongClock = true
			s.Find(name).Failed++
		}
	}
}

func listing(names ...string) event { return func(s *scene) { s.Choice.Machines = names } }

func restarted(s *scene) {
	*s.m1 = Candidate{Name: "m1", Since: now, SharesVisitors: true}
	s.Candidates = []*Candidate{s.m2, s.m3, s.m1}
}

func lent(s *scene) {
	s.Owner = "m2"
	s.AppointedAt = ago(1)
}

func busy(s *scene) {
	s.m1.Busy++
	s.m1.NoService = true
}

func awaited(s *scene)      { s.Choice.Awaited = true }
func copied(s *scene)       { s.Copied = true }
func drained(s *scene)      { s.Drained = []string{"m1"} }
func longDelay(s *scene)    { s.Choice.FailoverDelay = time.Hour }
func newLeader(s *scene)    { s.AppointedAt = time.Time{} }
func noRouter(s *scene)     { s.m1.NoRouter = true }
func reconnecting(s *scene) { s.MayReconnect = true }
func requested(s *scene)    { s.Requested = "m3" }
func resigned(s *scene)     { s.m1.ResignedAt = ago(1) }
func restored(s *scene)     { s.m1.Owns = false }
func stopping(s *scene)     { s.m1.Stopping = true }
func unchosen(s *scene)     { s.Choice.Chosen = "" }

func TestLiveCopyMovesAsALastResort(t *testing.T) {
	for _, test := range []struct {
		name   string
		events []event
		want   Decision
		chosen string
	}{
		{"all is well", nil, Keep, "m1"},
		{"a preferred machine has returned", []event{listing("m2", "m1")}, Keep, "m1"},

		{"its connection has just broken", []event{absent(0), reconnecting}, AwaitReconnection, "m1"},
		{"it is dead", []event{absent(2)}, ReplaceLost, "m2"},
		{"it is dead, and the next has failed", []event{absent(2), failing("m2")}, ReplaceLost, "m3"},
		{"it is dead, and another has restarted", []event{absent(2), recovered(1, "m3")}, ReplaceLost, "m2"},
		{"it is dead, and alone on the list", []event{absent(900), listing("m1")}, NoSuccessor, "m1"},
		{"it is dead, and the list is unknown", []event{absent(900), listing()}, NoSuccessor, "m1"},

		{"it reaches no router", []event{noRouter, lasting(900)}, Keep, "m1"},
		{"its application is busy", []event{busy, lasting(900)}, Keep, "m1"},
		{"its clock is wrong briefly", []event{wrongClock("m1"), lasting(59)}, Keep, "m1"},
		{"its clock is wrong, and the next one's", []event{wrongClock("m1", "m2"), lasting(60)}, ReplaceFailed, "m3"},
		{"two services have failed, and the others' clocks are wrong", []event{failing("m1", "m1"), wrongClock("m2", "m3"), lasting(900)}, Keep, "m1"},
		{"it is dead, the next one's clock is wrong, and the last has failed", []event{absent(2), wrongClock("m2"), failing("m3")}, ReplaceLost, "m3"},
		{"its application has failed briefly", []event{failing("m1"), lasting(59)}, Keep, "m1"},
		{"its application has failed for a minute", []event{failing("m1"), lasting(60)}, ReplaceFailed, "m2"},
		{"so has the next one", []event{failing("m1", "m2"), lasting(60)}, ReplaceFailed, "m3"},
		{"the operator allows longer failures", []event{longDelay, failing("m1"), lasting(900)}, Keep, "m1"},
		{"all applications have failed", []event{failing("m1", "m2", "m3"), lasting(900)}, Keep, "m1"},
		{"a second one has failed only there", []event{failing("m1", "m2", "m3", "m1"), lasting(60)}, ReplaceFailed, "m2"},

		{"all were out, and it is the last", []event{absent(900), recovered(59, "m2", "m3")}, AwaitReturn, "m1"},
		{"all were out, and it stays away", []event{absent(900), recovered(60, "m2", "m3")}, ReplaceOverdue, "m2"},
		{"it is stopping", []event{stopping, resigned}, AwaitReturn, "m1"},
		{"it has stopped", []event{awaited, absent(59)}, AwaitReturn, "m1"},
		{"it has stopped for good", []event{awaited, absent(60)}, ReplaceOverdue, "m2"},
		{"the operator allows longer restarts", []event{longDelay, awaited, absent(900)}, AwaitReturn, "m1"},
		{"it has restarted", []event{awaited, restarted}, LendSessions, "m1"},
		{"it serves again", []event{awaited}, Keep, "m1"},
		{"its sessions are on their way", []event{restarted, lent}, AwaitSessions, "m1"},
		{"its sessions have arrived", []event{restarted, lent, copied}, Reappoint, "m1"},
		{"the leader changed during the loan", []event{restarted, lent, newLeader}, Reappoint, "m1"},
		{"a backup was restored", []event{restored}, Reappoint, "m1"},

		{"it is drained", []event{drained}, ReplaceDrained, "m2"},
		{"it is drained after its stop", []event{awaited, absent(1), drained}, ReplaceDrained, "m2"},
		{"a command chooses another", []event{requested}, ReplaceByCommand, "m3"},
		{"its program hands over", []event{resigned}, ReplaceResigned, "m2"},
		{"the list excludes it", []event{listing("m3")}, ReplaceUnlisted, "m3"},

		{"first choice", []event{unchosen, listing("m2", "m1")}, First, "m2"},
		{"first choice, beside a starting machine", []event{unchosen, restarted, noRouter}, AwaitPreferred, ""},
		{"first choice, after all were stopped", []event{unchosen, absent(9), recovered(9, "m2", "m3")}, AwaitPreferred, ""},
	} {
		s := newScene(true)
		for _, change := range test.events {
			change(s)
		}
		got := s.Decide()
		after := s.ChoiceAfter(got)
		if got.Decision != test.want || after.Chosen != test.chosen {
			t.Errorf("%s: %q with %q chosen, want %q with %q", test.name, got.Decision, after.Chosen, test.want, test.chosen)
		}
		isReturning := s.Choice.Awaited && test.want == LendSessions
		if want := test.want == AwaitReturn || isReturning; after.Awaited != want {
			t.Errorf("%s: Awaited = %v, want %v", test.name, after.Awaited, want)
		}
		moved := s.Choice.Chosen == "m1" && test.chosen != "m1"
		if recorded := after.MoveReason == "m1 "+string(test.want); recorded != moved {
			t.Errorf("%s: MoveReason = %q, want one exactly if the live copy moves", test.name, after.MoveReason)
		}
	}
}

func TestSharedOwnership(t *testing.T) {
	for _, test := range []struct {
		name   string
		events []event
		want   Result
	}{
		{"all is well", nil, Result{Keep, ""}},
		{"its connection has just broken", []event{absent(0), reconnecting}, Result{AwaitReconnection, ""}},
		{"it is dead", []event{absent(2)}, Result{ReplaceLost, "m2"}},
		{"it is dead, and the next is a standby", []event{absent(2), func(s *scene) { s.m2.Standby = true }}, Result{ReplaceLost, "m3"}},
		{"it has just lost its routers", []event{noRouter, lasting(3)}, Result{Keep, ""}},
		{"it reaches no router", []event{noRouter, lasting(4)}, Result{ReplaceUnfit, "m2"}},
		{"its application is busy", []event{busy, lasting(4)}, Result{ReplaceUnfit, "m2"}},
		{"all applications have failed", []event{failing("m1", "m2", "m3"), lasting(900)}, Result{Keep, ""}},
		{"no router reaches the network", []event{noRouter, func(s *scene) { s.NoNetwork = true }, lasting(900)}, Result{Keep, ""}},
		{"its clock is wrong, and the next one's", []event{wrongClock("m1", "m2"), lasting(4)}, Result{ReplaceUnfit, "m3"}},
		{"its clock is wrong, and only its application works", []event{wrongClock("m1"), failing("m2", "m3"), lasting(4)}, Result{ReplaceUnfit, "m2"}},
		{"it has failed, and the others' clocks are wrong", []event{failing("m1"), wrongClock("m2", "m3"), lasting(900)}, Result{Keep, ""}},
		{"it is dead, and the next one's clock is wrong", []event{absent(2), wrongClock("m2")}, Result{ReplaceLost, "m3"}},
		{"the only healthy one is on probation", []event{failing("m1", "m3"), lasting(9), func(s *scene) { s.m2.OnProbation = true }}, Result{Keep, ""}},
		{"it is stopping", []event{stopping, resigned, failing("m2", "m3")}, Result{ReplaceResigned, "m2"}},
		{"it resigns, but nobody can serve", []event{resigned, failing("m2", "m3")}, Result{DeclineResignation, ""}},
		{"it has restarted", []event{restarted}, Result{ReplaceRestarted, "m2"}},
		{"a backup was restored", []event{restored}, Result{Reappoint, "m1"}},
		{"the restore has detached its frontends", []event{restored, noRouter}, Result{Reappoint, "m1"}},
		{"it is drained, and passes visitors on", []event{drained}, Result{Keep, ""}},
		{"it is drained, and serves alone", []event{drained, func(s *scene) { s.m1.SharesVisitors = false }}, Result{ReplaceDrained, "m2"}},
		{"one-at-a-time was disabled", []event{func(s *scene) { s.Exclusive = true }}, Result{Reappoint, "m1"}},
	} {
		s := newScene(false)
		for _, change := range test.events {
			change(s)
		}
		if got := s.Decide(); got != test.want {
			t.Errorf("%s: Decide = %q, want %q", test.name, got, test.want)
		}
	}
}

// TestNewLeaderAwaitsCurrentCopies loses m1 while m2 has the current copies, and m3 has older ones.
func TestNewLeaderAwaitsCurrentCopies(t *testing.T) {
	connected := func(seconds int, names ...string) event {
		return func(s *scene) {
			s.Candidates = slices.DeleteFunc(s.Candidates, func(c *Candidate) bool { return !slices.Contains(names, c.Name) })
			for _, c := range s.Candidates {
				c.Since = ago(seconds)
			}
		}
	}
	spared := func(s *scene) {
		s.m3.Lags = false
		s.m3.LacksSessions = true
	}
	restartedBlank := func(s *scene) {
		restarted(s)
		s.m1.LacksSessions = true
	}
	restartedUnfit := func(s *scene) {
		restarted(s)
		s.m1.NoRouter = true
	}
	removed := func(s *scene) { s.Known = []string{"m1", "m3"} }

	for _, test := range []struct {
		name   string
		events []event
		want   Result
	}{
		{"both are connected", []event{connected(2, "m2", "m3")}, Result{ReplaceLost, "m2"}},
		{"the current copies come first", []event{connected(2, "m2")}, Result{ReplaceLost, "m2"}},
		{"the older copies come first", []event{connected(2, "m3")}, Result{Decision: AwaitSessions}},
		{"a backend without copies comes first", []event{spared, connected(2, "m3")}, Result{Decision: AwaitSessions}},
		{"the owner returns without its own", []event{restartedBlank, connected(2, "m3", "m1")}, Result{Decision: AwaitSessions}},
		{"the owner returns with its own", []event{restarted, connected(2, "m3", "m1")}, Result{ReplaceRestarted, "m1"}},
		{"the owner returns, but cannot serve yet", []event{restartedUnfit, connected(2, "m3", "m1")}, Result{Decision: AwaitSessions}},
		{"the same, and both are connected", []event{restartedUnfit, connected(2, "m3", "m2", "m1")}, Result{ReplaceRestarted, "m2"}},
		{"the current copies are lost too", []event{connected(5, "m3")}, Result{ReplaceLost, "m3"}},
		{"no other backend exists", []event{removed, connected(2, "m3")}, Result{ReplaceLost, "m3"}},
		{"there has been no owner", []event{spared, connected(2, "m3"), func(s *scene) { s.Owner = "" }}, Result{ReplaceLost, "m3"}},
	} {
		s := newScene(false)
		s.m3.Lags = true
		for _, change := range test.events {
			change(s)
		}
		if got := s.Decide(); got != test.want {
			t.Errorf("%s: Decide = %q, want %q", test.name, got, test.want)
		}
	}
}

func TestListInForce(t *testing.T) {
	removed := func(s *scene) { s.Known = s.Known[1:] }
	for _, test := range []struct {
		name, stored string
		files        [3]string
		events       []event
		want         string
	}{
		{"one file binds all", "", [3]string{"", "", "m2 m1"}, []event{unchosen}, "m2 m1"},
		{"the only machine with it stops", "m1", [3]string{"m1"}, []event{absent(900)}, "m1"},
		{"no file has it any more", "m1 m2", [3]string{}, nil, "m1 m2"},
		{"one file excludes a machine", "m1 m2 m3", [3]string{"m1 m2 m3", "m1 m2", "m1 m2 m3"}, nil, "m1 m2"},
		{"one file excludes the chosen machine", "m1 m2", [3]string{"", "m2"}, nil, "m1 m2"},
		{"that happens before the list is stored", "", [3]string{"", "m2"}, nil, "m1 m2"},
		{"all files exclude it", "m1 m2", [3]string{"m2", "m2", "m2"}, nil, "m2"},
		{"some files add a machine", "m1", [3]string{"m1 m2", "m1 m2", "m1"}, nil, "m1"},
		{"all files add a machine", "m1", [3]string{"m1 m2", "m1 m2", "m1 m2"}, nil, "m1 m2"},
		{"the stricter machine is absent", "m1", [3]string{"m1", "m1 m2", "m1 m2"}, []event{absent(900)}, "m1"},
		{"it has yet to connect after a rename", "m1", [3]string{"m1", "m2", "m2"}, []event{absent(9), removed, recovered(9, "m2", "m3")}, "m1"},
		{"the stricter machine is removed", "m1", [3]string{"m1", "m2", "m2"}, []event{absent(900), removed}, "m2"},
	} {
		s := newScene(true)
		s.Choice.Machines = strings.Fields(test.stored)
		for i, file := range test.files {
			s.Candidates[i].List = strings.Fields(file)
		}
		for _, change := range test.events {
			change(s)
		}
		for range 2 { // the result is stable
			s.Choice = s.Configured()
			if got := strings.Join(s.Choice.Machines, " "); got != test.want {
				t.Errorf("%s: list = %q, want %q", test.name, got, test.want)
			}
		}
	}
}

func TestLongestFailoverDelayApplies(t *testing.T) {
	s := newScene(true)
	s.m1.List, s.m1.FailoverDelay = s.Known, time.Hour
	s.m2.List, s.m2.FailoverDelay = s.Known, time.Minute
	s.Choice = s.Configured()
	absent(1)(s)
	if got := s.Configured().FailoverDelay; got != time.Hour {
		t.Errorf("delay while its machine is absent = %v, want 1h", got)
	}
}

func TestSuccessors(t *testing.T) {
	for name, c := range map[string]struct {
		exclusive bool
		change    func(s *scene, m4 *Candidate)
		want      string
	}{
		"the longest connections":    {false, func(*scene, *Candidate) {}, "[m2 m3]"},
		"those that have copies":     {false, func(s *scene, _ *Candidate) { s.m2.LacksSessions = true }, "[m3 m4]"},
		"the current copies first":   {false, func(s *scene, m4 *Candidate) { s.m2.Lags, m4.LacksSessions = true, true }, "[m3 m2]"},
		"those that can serve":       {false, func(s *scene, m4 *Candidate) { s.m2.NoService, m4.LacksSessions = true, true }, "[m3 m4]"},
		"none that is stopping":      {false, func(s *scene, _ *Candidate) { s.m3.Stopping = true }, "[m2 m4]"},
		"the listed ones":            {true, func(s *scene, _ *Candidate) { s.Choice.Machines = []string{"m1", "m4"} }, "[m4 m2]"},
		"also one that is requested": {true, func(s *scene, _ *Candidate) { s.Requested = "m4" }, "[m2 m3 m4]"},
		"also the chosen in a loan":  {true, func(s *scene, _ *Candidate) { s.Choice.Chosen = "m4" }, "[m2 m3 m4]"},
	} {
		s := newScene(c.exclusive)
		m4 := &Candidate{Name: "m4", Since: ago(60), SharesVisitors: true}
		s.Candidates = append(s.Candidates, m4)
		c.change(s, m4)
		if got := fmt.Sprint(s.Successors()); got != c.want {
			t.Errorf("%s: Successors = %s, want %s", name, got, c.want)
		}
	}
}
