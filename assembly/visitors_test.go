package assembly

import "testing"

func TestVisitorsValidate(t *testing.T) {
	for v, want := range map[Visitors][2]bool{ // valid on stock routers, and on Onelease routers
		{}: {true, true}, {MaxStreams: 1}: {true, true}, {MaxStreams: -1}: {}, {MaxSessions: -1}: {}, {MaxHandshakes: -1}: {},
		{MaxSessions: 1}: {false, true}, {MaxHandshakes: 1}: {false, true}, {NoPathSelection: true}: {false, true},
	} {
		if got := [2]bool{v.Validate(false) == nil, v.Validate(true) == nil}; got != want {
			t.Errorf("%+v: valid on stock and Onelease routers = %v, want %v", v, got, want)
		}
	}
}
