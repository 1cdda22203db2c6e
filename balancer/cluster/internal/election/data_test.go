package election

import (
	"slices"
	"testing"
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

func TestDataIsCounted(t *testing.T) {
	s := newScene(true)
	for _, c := range []struct {
		reported, want uint32
		failed         int
	}{
		{2, 2, 1}, {0, 2, 1}, {1, 1, 0},
		{1000, 1001, 1}, // a new named path hides no state directory
		{3, 1003, 1},    // nor the reverse
		{2, 2, 0},
	} {
		s.m1.DataDirectories, s.m1.Failed = &c.reported, c.failed
		s.step()
		if !s.Choice.Counted || s.Choice.DataDirectories != c.want {
			t.Errorf("choice after %+v = %+v", c, s.Choice)
		}
	}
}
