package election

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
)

const (
	testGroup = 77
	testCopy  = 5
)

// replicatedSite returns a formed group of three, which east holds in term 2.
func replicatedSite() *Election {
	e := &Election{Now: time.Now(), Owner: "east", Exclusive: true, Known: []string{"east", "north", "west"}}
	e.Choice = ledger.Choice{Revision: 1, Chosen: "east", Copy: testCopy}.WithData(true)
	e.Choice.Group = ledger.Group{Number: 1, ID: testGroup, State: ledger.Formed, Service: "app", Term: 2, Floor: 10, HasFailover: true}
	for _, name := range e.Known {
		report := &GroupReport{Wanted: "app", Number: 1, ID: testGroup, Service: "app"}
		e.Candidates = append(e.Candidates, &Candidate{Name: name, Services: []string{"app"}, Group: report})
	}

	east := e.Find("east")
	east.Owns, east.IsLive, east.HasData, east.Permitted = true, true, true, true
	east.Copy = new(uint64(testCopy))
	east.Group.Term, east.Group.Committed, east.Group.Voters = 2, 10, 3
	return e
}

func (e *Election) disconnect(name string) {
	e.Candidates = slices.DeleteFunc(e.Candidates, func(c *Candidate) bool { return c.Name == name })
}

// step returns the Choice that a leader would store.
func (e *Election) step() ledger.Choice {
	e.Choice = e.Replicated()
	e.Choice = e.Placed()
	return e.ChoiceAfter(e.Decide())
}

func TestChoiceFollowsTheGroup(t *testing.T) {
	leads := func(e *Election, name string, term uint64) { e.Find(name).Group.Term = term }
	for name, c := range map[string]struct {
		change func(*Election)
		want   string
	}{
		"at rest":                   {func(*Election) {}, "east"},
		"the holder is absent":      {func(e *Election) { e.disconnect("east"); e.AbsentSince = e.Now.Add(-time.Hour) }, "east"},
		"the holder is drained":     {func(e *Election) { e.Drained = []string{"east"} }, "east"},
		"a mere request":            {func(e *Election) { e.Requested = "west" }, "east"},
		"a successor":               {func(e *Election) { e.disconnect("east"); leads(e, "west", 3) }, "west"},
		"the highest term":          {func(e *Election) { leads(e, "north", 4); leads(e, "west", 3) }, "north"},
		"an earlier term":           {func(e *Election) { e.disconnect("east"); leads(e, "west", 1) }, "east"},
		"a drained successor":       {func(e *Election) { e.Drained = []string{"west"}; leads(e, "west", 3) }, "east"},
		"an unlisted successor":     {func(e *Election) { e.Choice.Machines = []string{"east", "north"}; leads(e, "west", 3) }, "east"},
		"a removed holder":          {func(e *Election) { e.disconnect("east"); e.Choice.Lost = true; leads(e, "west", 3) }, "west"},
		"an earlier group's leader": {func(e *Election) { e.Choice.Group.Number = 2; e.Choice.Group.ID++; leads(e, "west", 9) }, "east"},
	} {
		e := replicatedSite()
		c.change(e)
		if got := e.step(); got.Chosen != c.want || got.Copy != testCopy || got.Lost || got.Group.State != ledger.Formed {
			t.Errorf("%s: choice = %+v, want %s with the same copy and group", name, got, c.want)
		}
	}
}

func TestStatesOfAGroup(t *testing.T) {
	unreplicated := func(e *Election) {
		e.Choice.Group = ledger.Group{}
		e.NewGroupID = 9
		for _, c := range e.Candidates {
			c.Group = &GroupReport{Wanted: "app"}
		}
	}
	founding := func(e *Election) {
		e.Choice.Group.State = ledger.Founding
		e.Find("east").Group.Term = 0
	}
	withoutKey := func(e *Election) {
		e.Find("east").Group.IsSynced = true
		for _, c := range e.Candidates {
			c.Group.Wanted = ""
		}
	}
	for name, c := range map[string]struct {
		change func(*Election)
		want   ledger.GroupState
	}{
		"the key":                      {unreplicated, ledger.Founding},
		"the key on a standby alone":   {func(e *Election) { unreplicated(e); e.Find("east").Group.Wanted = "" }, ledger.Dissolved},
		"the key during a trial":       {func(e *Election) { unreplicated(e); e.NewGroupID = 0 }, ledger.Dissolved},
		"the key with another copy":    {func(e *Election) { unreplicated(e); *e.Find("east").Copy++ }, ledger.Dissolved},
		"a founder at work":            {founding, ledger.Founding},
		"a founder that leads":         {func(e *Election) { e.Choice.Group.State = ledger.Founding }, ledger.Formed},
		"a founder that declines":      {func(e *Election) { founding(e); e.Find("east").Group.Declines = true }, ledger.Dissolved},
		"a lost founder":               {func(e *Election) { founding(e); e.disconnect("east") }, ledger.Founding},
		"no key":                       {withoutKey, ledger.Dissolved},
		"no key, before the sync":      {func(e *Election) { withoutKey(e); e.Find("east").Group.IsSynced = false }, ledger.Formed},
		"no key on the holder alone":   {func(e *Election) { withoutKey(e); e.Find("west").Group.Wanted = "app" }, ledger.Formed},
		"no key, and another leader":   {func(e *Election) { withoutKey(e); e.Find("west").Group.Term = 3 }, ledger.Formed},
		"a state from before":          {func(e *Election) { e.Choice.Group = ledger.Group{} }, ledger.Unknown},
		"a state with a second number": {func(e *Election) { e.Choice.Group.ID++ }, ledger.Unknown},
	} {
		e := replicatedSite()
		c.change(e)
		if got := e.step().Group; got.State != c.want {
			t.Errorf("%s: group = %+v, want the state %d", name, got, c.want)
		}
	}
}

func TestFloorNeverFalls(t *testing.T) {
	e := replicatedSite()
	for _, c := range []struct{ committed, want uint64 }{{20, 20}, {0, 20}} {
		e.Find("east").Group.Committed = c.committed
		if got := e.step().Group.Floor; got != c.want {
			t.Errorf("floor after a report of %d = %d, want %d", c.committed, got, c.want)
		}
	}
}

// eligibleAfterStep returns the machines that may hold the data, once the leader has acted on the reports.
func (e *Election) eligibleAfterStep() string {
	e.Choice = e.step()
	e.Choice = e.step() // a new holder is followed only once it is chosen
	_, eligible := e.Hosts()
	return strings.Join(eligible, " ")
}

// passLead makes a machine the group's leader in the next term.
func (e *Election) passLead(to string) *Candidate {
	for _, c := range e.Candidates {
		c.Group.Term, c.Group.CannotStart, c.BetterSince = 0, false, time.Time{}
	}
	next := e.Find(to)
	next.Group.Term, next.IsLive = e.Choice.Group.Term+1, true
	return next
}

func (e *Election) expectEligible(t *testing.T, when, want string) {
	t.Helper()
	if got := e.eligibleAfterStep(); got != want {
		t.Fatalf("eligible %s = %q, want %q", when, got, want)
	}
}

func TestEachMachineTriesAFailingServiceOnce(t *testing.T) {
	e := replicatedSite()
	e.Find("east").Failed = 1
	e.Find("north").BetterSince = e.Now.Add(-defaultFailoverDelay / 2)
	e.expectEligible(t, "before the delay", "north west east")
	e.Find("north").BetterSince = e.Now.Add(-defaultFailoverDelay)
	e.expectEligible(t, "after the delay", "north west")

	e.Find("east").Failed = 0
	e.passLead("west").Group.CannotStart = true
	e.expectEligible(t, "after the second failure", "north")
	e.passLead("north").Group.CannotStart = true
	e.expectEligible(t, "after the third failure", "")

	e.Find("north").Group.CannotStart = false
	e.expectEligible(t, "as soon as the service has started", "")
	e.Now = e.Now.Add(defaultFailoverDelay)
	e.expectEligible(t, "once it has stayed healthy", "east north west")
}

func TestFailedStartReturnsToThePreviousHolder(t *testing.T) {
	e := replicatedSite()
	e.passLead("west")
	e.expectEligible(t, "after a move", "east north west")
	e.passLead("north").Group.CannotStart = true
	e.expectEligible(t, "after a failed start", "west east")
}

func TestLossOfTheHolderBeginsANewOutage(t *testing.T) {
	e := replicatedSite()
	e.passLead("west").Group.CannotStart = true
	e.expectEligible(t, "after a failed start", "east north")
	e.passLead("east")
	e.expectEligible(t, "after the return", "east north")

	e.disconnect("east")
	e.passLead("north").Group.CannotStart = true
	e.expectEligible(t, "after a further failed start", "west")
}

func TestDrainedLeaderGivesWayToAFailingMachine(t *testing.T) {
	e := replicatedSite()
	e.Choice.Group.Failing = []string{"north"}
	e.Drained = []string{"west"}
	e.disconnect("east")
	e.passLead("west")
	e.expectEligible(t, "beside a drained leader", "north")
}
