package election

import (
	"reflect"
	"slices"
	"testing"

	"github.com/onelease/onelease/raftstate/ledger"
)

// newLoss returns a scene in which m1 is a new directory, and no machine has the data.
func newLoss(list ...string) *scene {
	s := newScene(true)
	s.Choice.Machines, s.Choice.Lost = list, true
	s.m1.Owns, s.m1.HasSessions, s.m1.Permitted = false, false, false
	for _, c := range s.Candidates {
		c.List, c.LacksData = list, true
	}
	return s
}

func (s *scene) step() Result {
	s.Choice = s.Placed()
	s.Choice = s.Configured()
	r := s.Decide()
	s.Choice = s.ChoiceAfter(r)
	return r
}

func (s *scene) setLists(list ...string) {
	for _, c := range s.Candidates {
		c.List = list
	}
}

func TestLostLiveCopy(t *testing.T) {
	for name, c := range map[string]struct {
		event event
		want  string
	}{
		"nobody has the data":       {func(*scene) {}, ""},
		"the name has not reported": {func(s *scene) { s.m1.LacksData, s.m1.Unexamined = false, true }, ""},
		"the name stays away":       {absent(3600), ""},
		"the name is drained":       {func(s *scene) { s.Drained = []string{"m1"} }, ""},
		"the list changes":          {func(s *scene) { s.setLists("m3") }, ""},
		"an unlisted one has data":  {func(s *scene) { s.m3.LacksData = false }, ""},
		"the name has the data":     {func(s *scene) { s.m1.LacksData = false }, "m1"},
		"a listed one has survived": {func(s *scene) { s.m2.LacksData = false }, "m2"},
		"the name is chosen":        {func(s *scene) { s.Requested = "m1" }, "m1"},
		"an unlisted one is chosen": {func(s *scene) { s.Requested = "m3" }, "m3"},
	} {
		s := newLoss("m1", "m2")
		c.event(s)
		if r := s.step(); r.Next != c.want || s.Choice.Lost != (c.want == "") {
			t.Errorf("%s: %+v with %+v, want the successor %q, and a loss only without one", name, r, s.Choice, c.want)
		}
	}
}

func TestStandInOutlastsTheOldList(t *testing.T) {
	s := newLoss("m1")
	s.Requested = "m3"
	s.step()
	s.Requested, s.Owner, s.m3.Owns = "", "m3", true
	if r := s.step(); r.Decision != Keep || !slices.Equal(s.Choice.Machines, []string{"m3"}) {
		t.Errorf("with the old list: %+v and %+v, want only m3", r, s.Choice)
	}
	s.setLists("m2", "m3")
	if r := s.step(); r.Decision != Keep || s.Choice.StandIn || len(s.Choice.Machines) != 2 {
		t.Errorf("with a new list: %+v and %+v, want m3 to stay under that list", r, s.Choice)
	}
}

// newReporting returns a scene whose machines manage one plugin, and have reacted to the state of its data.
func newReporting(exclusive bool, holders ...string) *scene {
	s := newScene(exclusive)
	for _, c := range s.Candidates {
		c.Services = []string{"notes"}
		c.HasData = slices.Contains(holders, c.Name)
		c.LacksData = len(holders) > 0 && !c.HasData
	}
	return s
}

func TestFirstChoiceFollowsTheData(t *testing.T) {
	for name, c := range map[string]struct {
		holders []string
		event   event
		chosen  string
		hasData bool
	}{
		"no data":                       {nil, func(*scene) {}, "", false},
		"one has data":                  {[]string{"m2"}, func(*scene) {}, "m2", true},
		"a list prefers another":        {[]string{"m2"}, listing("m1", "m3"), "m2", true},
		"it is drained":                 {[]string{"m1"}, drained, "m1", true},
		"two have data":                 {[]string{"m2", "m3"}, func(*scene) {}, "", true},
		"two have data, with a list":    {[]string{"m2", "m3"}, listing("m2"), "", true},
		"a command ends a split":        {[]string{"m1", "m2"}, requested, "m3", true},
		"another is absent":             {[]string{"m2"}, absent(3600), "", true},
		"fresh, and another is absent":  {[]string{"m2"}, func(s *scene) { s.m2.IsFresh = true; absent(3600)(s) }, "m2", true},
		"fresh, and another is running": {[]string{"m2"}, func(s *scene) { s.m2.IsFresh, s.m3.Unexamined = true, true }, "", true},
		"another has not stopped":       {[]string{"m2"}, func(s *scene) { s.m3.Unexamined = true }, "", true},
		"the data is gone again":        {nil, func(s *scene) { s.Choice.DataDirectories = 1 }, "", false},
		"its machine has been removed":  {nil, func(s *scene) { s.Choice.DataDirectories, s.Choice.Lost = 1, true }, "", true},
	} {
		s := newReporting(false, c.holders...)
		c.event(s)
		s.step()
		if s.Choice.Chosen != c.chosen || s.Choice.HasData() != c.hasData {
			t.Errorf("%s: choice = %+v, want %q chosen, and data = %v", name, s.Choice, c.chosen, c.hasData)
		}
	}
}

// TestDataStaysWithItsMachine gives each reason for a move to a site with data, and to one without.
func TestDataStaysWithItsMachine(t *testing.T) {
	for name, events := range map[string][]event{
		"death":          {absent(2)},
		"long reboot":    {absent(3600), awaited},
		"failed service": {failing("m1"), lasting(3600)},
		"wrong clock":    {wrongClock("m1"), lasting(3600)},
		"drain":          {drained},
		"another list":   {listing("m2", "m3")},
	} {
		for holder, want := range map[string]string{"m1": "m1", "": "m2"} {
			s := newReporting(true, holder)
			s.m1.IsLive = true
			s.step()
			for _, event := range events {
				event(s)
			}
			s.step()
			if s.Choice.Chosen != want {
				t.Errorf("%s, with data on %q: %s is chosen, want %s", name, holder, s.Choice.Chosen, want)
			}
		}
	}
}

func TestChoiceEndsWithItsData(t *testing.T) {
	for name, c := range map[string]struct {
		event event
		ends  bool
	}{
		"no machine has the plugin":      {func(*scene) {}, true},
		"another machine still has it":   {func(s *scene) { s.m3.Services = []string{"notes"} }, false},
		"it does not know of its choice": {func(s *scene) { s.m1.IsLive = false }, false},
		"it is absent":                   {absent(3600), false},
	} {
		s := newReporting(false, "m1")
		s.step()
		for _, c := range s.Candidates {
			c.Services = nil
		}
		s.m1.HasData, s.m1.IsLive = false, true
		c.event(s)
		s.step()
		if s.Choice.Exclusive() == c.ends || s.Choice.HasData() == c.ends {
			t.Errorf("%s: choice = %+v, want it to end = %v", name, s.Choice, c.ends)
		}
	}
}

func TestLostDataNeedsACommand(t *testing.T) {
	s := newLoss("m1", "m2")
	s.Choice = s.Choice.WithData(true)
	s.m2.LacksData = false // its own report does not count
	if r := s.step(); r.Next != "" {
		t.Errorf("result = %+v, want no successor", r)
	}
}

func TestFirstOwnerAwaitsItsServices(t *testing.T) {
	for seconds, want := range map[int]string{1: "", 3: "m1"} {
		s := newReporting(false)
		s.Owner = ""
		s.Candidates = s.Candidates[:1]
		s.m1.Starting, s.m1.Since = true, ago(seconds)
		if r := s.step(); r.Next != want {
			t.Errorf("result after %d s = %+v, want the owner %q", seconds, r, want)
		}
	}
}

func TestChoiceRecordsItsCopy(t *testing.T) {
	recorded := ledger.Choice{Chosen: "east", Copy: 7}.WithData(true)
	missing := recorded
	missing.Lost = true
	missing.Missing = true

	for name, c := range map[string]struct {
		before, want ledger.Choice
		east         Candidate
		absent       []string
		mayReturn    bool
	}{
		"the first number":        {before: ledger.Choice{Chosen: "east"}, want: recorded, east: Candidate{HasData: true, Copy: new(uint64(7))}},
		"another number":          {before: recorded, want: recorded, east: Candidate{HasData: true, Copy: new(uint64(9))}},
		"a missing copy":          {before: recorded, want: missing, east: Candidate{HasData: true, IsMissing: true}},
		"a removed plugin":        {before: recorded, east: Candidate{IsLive: true, Copy: new(uint64(7))}, absent: []string{"west"}},
		"west may still have it":  {before: recorded, want: recorded, east: Candidate{IsLive: true, Copy: new(uint64(7))}, absent: []string{"west"}, mayReturn: true},
		"all have removed it":     {before: recorded, east: Candidate{IsLive: true, Copy: new(uint64(7))}, mayReturn: true},
		"no plugin, and no copy":  {before: recorded, want: recorded, east: Candidate{IsLive: true, Copy: new(uint64)}, absent: []string{"west"}},
		"no plugin on any member": {before: recorded, east: Candidate{IsLive: true, Copy: new(uint64)}},
	} {
		c.east.Name = "east"
		e := Election{Choice: c.before, Candidates: []*Candidate{&c.east}, Known: append(c.absent, "east"), MayReturn: c.mayReturn}
		if got := e.Placed(); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: choice = %+v, want %+v", name, got, c.want)
		}
	}
}
