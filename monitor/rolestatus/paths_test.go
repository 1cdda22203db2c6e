package rolestatus

import (
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/monitor/admin"
)

// A mesh describes voters whose names are letters. A pair such as "bc" is the path from b to c.
type mesh struct {
	voters             string
	missing, unchecked string // pairs
	down, witnesses    string
}

func (m mesh) list() *nodepb.NodeList {
	names := strings.Split(m.voters, "")
	list, nodes := machines(names...)
	list.Destinations[0].LeaseHistory = &nodepb.LeaseHistory{}
	for _, from := range names {
		voter := nodes["balancer "+from]
		voter.Address = from + ":7660"
		voter.Locked = strings.Contains(m.witnesses, from)
		if strings.Contains(m.down, from) {
			voter.State = nodepb.Node_STATE_DOWN
		}

		voter.Paths = &nodepb.Paths{}
		for _, to := range names {
			switch {
			case strings.Contains(m.missing, from+to):
				voter.Paths.Unreached = append(voter.Paths.Unreached, to)
			case !strings.Contains(m.unchecked, from+to):
				voter.Paths.Reached = append(voter.Paths.Reached, to)
			}
		}
	}
	return list
}

func TestToleranceNeedsPaths(t *testing.T) {
	for _, test := range []struct {
		name      string
		mesh      mesh
		tolerates int
		warns     bool
	}{
		{"three", mesh{voters: "abc"}, 1, false},
		{"three, followers apart", mesh{voters: "abc", missing: "bc cb"}, 0, true},
		{"three, one way", mesh{voters: "abc", missing: "cb"}, 0, true},
		{"three, no way to the leader", mesh{voters: "abc", missing: "ba"}, 0, true},
		{"three, unchecked", mesh{voters: "abc", unchecked: "bc"}, 0, false},
		{"three, the other end is down", mesh{voters: "abc", missing: "bc", down: "c"}, 0, false},
		{"three, a witness", mesh{voters: "abc", witnesses: "c"}, 1, false},
		{"three, a witness apart", mesh{voters: "abc", witnesses: "c", missing: "cb"}, 0, true},

		{"four", mesh{voters: "abcd"}, 1, false},
		// Without a, only d reaches a majority. It gets no vote from b if that has a longer log.
		{"four, one pair", mesh{voters: "abcd", missing: "bc"}, 0, true},

		{"five", mesh{voters: "abcde"}, 2, false},
		{"five, one pair", mesh{voters: "abcde", missing: "bc cb"}, 1, true},
		{"five, two pairs", mesh{voters: "abcde", missing: "bc de"}, 1, true},
		{"five, one reaches only the leader", mesh{voters: "abcde", missing: "eb ec ed"}, 1, true},
		{"five, two halves with the leader in between", mesh{voters: "abcde", missing: "bd be cd ce"}, 0, true},
		{"five, a chain without the leader", mesh{voters: "abcde", missing: "bd be ce"}, 0, true},
		{"five, a star", mesh{voters: "abcde", missing: "bc bd be cd ce de"}, 0, true},
		{"five, one down and one pair", mesh{voters: "abcde", down: "e", missing: "bc"}, 0, true},
		{"five, one down with its paths", mesh{voters: "abcde", down: "e", missing: "be eb"}, 1, false},
		{"five, one has just started", mesh{voters: "abcde", unchecked: "ea eb ec ed"}, 1, false},
		{"five, only witnesses would be left", mesh{voters: "abcde", witnesses: "cde", missing: "bc bd be"}, 0, true},

		{"six, one pair", mesh{voters: "abcdef", missing: "bc"}, 1, true},
		{"seven", mesh{voters: "abcdefg"}, 3, false},
		{"seven, one pair", mesh{voters: "abcdefg", missing: "bc"}, 2, true},
		{"seven, two reach only the leader", mesh{voters: "abcdefg", missing: "fb fc fd fe fg gb gc gd ge"}, 1, true},
		{"nine", mesh{voters: "abcdefghi"}, 4, false},
		{"nine, one pair", mesh{voters: "abcdefghi", missing: "bc"}, 3, true},
	} {
		var snap admin.Snapshot
		o := AddCluster(&snap, test.mesh.list(), now)
		warns := slices.ContainsFunc(snap.Checks, func(c admin.Check) bool { return c.Name == "paths" && !c.OK })
		if *o.Tolerates != test.tolerates || warns != test.warns {
			t.Errorf("%s: tolerates %s, warning = %t; want %d and %t", test.name, o.Tolerance(), warns, test.tolerates, test.warns)
		}
		if err := o.CheckReboot(); (err == nil) != (test.tolerates > 0) {
			t.Errorf("%s: CheckReboot = %v, although the cluster tolerates %d", test.name, err, test.tolerates)
		}
	}
}

func TestToleranceNamesPaths(t *testing.T) {
	for want, m := range map[string]mesh{
		"no further failure: 3 of 3 voters are up, but b cannot connect to c at c:7660, c cannot connect to b at b:7660": {voters: "abc", missing: "bc cb"},
		"no further failure: 3 of 3 voters are up, but the path from c to b is not checked yet":                          {voters: "abc", unchecked: "cb"},
		"1 more failure: 5 of 5 voters are up, but b cannot connect to c at c:7660":                                      {voters: "abcde", missing: "bc", unchecked: "cb"},
		"no further failure: 2 of 3 voters are up":                                                                       {voters: "abc", down: "c", unchecked: "ab"},
	} {
		if got := AddCluster(&admin.Snapshot{}, m.list(), now).Tolerance(); got != want {
			t.Errorf("tolerance of %+v = %q, want %q", m, got, want)
		}
	}
}
