package rolestatus

import (
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit/admintest"
)

// machines returns the leader's list of a healthy cluster, and its nodes by "role name".
func machines(names ...string) (*nodepb.NodeList, map[string]*nodepb.Node) {
	list := &nodepb.NodeList{Source: names[0], Leader: names[0], Destinations: []*nodepb.Destination{{Name: "default", Expires: now.Unix() + 98}}}
	byName := map[string]*nodepb.Node{}
	for _, m := range names {
		for _, n := range []*nodepb.Node{
			{Role: "balancer", Name: m, Voter: true, Paths: &nodepb.Paths{Reached: names}},
			{Role: "frontend", Name: m + ".r", Serves: true, Publishes: true}, {Role: "backend", Name: m, Destination: "default"},
		} {
			n.State, byName[n.Role+" "+m], list.Nodes = nodepb.Node_STATE_UP, n, append(list.Nodes, n)
		}
	}
	return list, byName
}

func TestTolerance(t *testing.T) {
	down := func(n *nodepb.Node) { n.State = nodepb.Node_STATE_DOWN }
	for _, test := range []struct {
		nodes string
		fault func(*nodepb.Node)
		want  string
	}{
		{"", nil, "2 more failures: 5 of 5 voters are up"},
		{"balancer e", down, "1 more failure: 4 of 5 voters are up"},
		{"balancer b,balancer c,balancer d", func(n *nodepb.Node) { n.Locked = true }, "1 more failure: 2 machines have an unlocked voter"},
		{"frontend a,frontend b,frontend c,frontend d", func(n *nodepb.Node) { n.Problem = "its router is down" }, "no further failure: 1 machine has a working router"},
		{"frontend a,frontend b,frontend c,frontend d", func(n *nodepb.Node) { n.Publishes = false }, "no further failure: 1 machine has a working publisher"},
		{"backend a,backend b,backend c", down, "1 more failure: 2 machines have a working backend"},
	} {
		list, nodes := machines("a", "b", "c", "d", "e")
		for name := range strings.FieldsFuncSeq(test.nodes, func(r rune) bool { return r == ',' }) {
			test.fault(nodes[name])
		}
		if got := AddCluster(&admin.Snapshot{}, list, now).Tolerance(); got != test.want {
			t.Errorf("tolerance with faults of %q = %q, want %q", test.nodes, got, test.want)
		}
	}
}

func TestClusterMetrics(t *testing.T) {
	check := func(list *nodepb.NodeList, want ...string) {
		t.Helper()
		snap := &admin.Snapshot{Role: admin.RoleBalancer}
		AddCluster(snap, list, now)
		lines := admintest.Lines(t, snap)
		for _, line := range want {
			if !slices.Contains(lines, "onelease_cluster_"+line) {
				t.Errorf("no line onelease_cluster_%s in\n%s", line, strings.Join(lines, "\n"))
			}
		}
	}
	list, nodes := machines("a", "b", "c")
	for _, name := range []string{"balancer c", "frontend c", "backend c", "frontend b"} {
		nodes[name].State = nodepb.Node_STATE_DOWN
	}
	check(list, "majority 1", "voters 3", "failures_tolerated 0", `machine_up{machine="b"} 1`, `machine_up{machine="c"} 0`,
		`node_working{destination="",machine="b",node="b.r",role="frontend"} 0`, `destination_up{destination="default"} 1`)

	list.Leader, list.Destinations[0].Expires = "", now.Unix()
	check(list, "majority 0", `destination_expires_timestamp_seconds{destination="default"} 1.8e+09`)
}

// TestMachineProblems checks that each fault of a machine is one problem, in the operator's terms,
// and that the machine is counted once.
func TestMachineProblems(t *testing.T) {
	for want, fault := range map[string]func(*nodepb.NodeList, map[string]*nodepb.Node){
		"3 of 3 up; c is running, but a cannot reach it at c:7660: check that address, and that the port is open": func(_ *nodepb.NodeList, nodes map[string]*nodepb.Node) {
			nodes["balancer c"].State, nodes["balancer c"].Address = nodepb.Node_STATE_DOWN, "c:7660"
			nodes["backend c"].Problem = "a consequence"
		},
		"3 of 3 up; c is running, but is not a member yet: see its own status": func(list *nodepb.NodeList, nodes map[string]*nodepb.Node) {
			list.Nodes = slices.DeleteFunc(list.Nodes, func(n *nodepb.Node) bool { return n == nodes["balancer c"] })
		},
		"3 of 3 up; router c.r: the router has no tunnels; site default on c: refused": func(_ *nodepb.NodeList, nodes map[string]*nodepb.Node) {
			nodes["frontend c"].Problem, nodes["backend c"].Problem = "the router has no tunnels", "refused"
		},
	} {
		list, nodes := machines("a", "b", "c")
		fault(list, nodes)
		var snap admin.Snapshot
		AddCluster(&snap, list, now)
		got := snap.Checks[slices.IndexFunc(snap.Checks, func(c admin.Check) bool { return c.Name == "machines" })]
		if got.OK || got.Text != want {
			t.Errorf("check machines = %+v, want a failure with %q", got, want)
		}
	}
}

func TestClocksNameTheOddOne(t *testing.T) {
	for want, offsets := range map[string][]int64{
		"the clock of a is +600.0 s off from those of most others": {0, -600_000, -600_000},
		"c.r's clock is +600.0 s off from the leader's":            {0, 0, 600_000},
	} {
		s := &controlpb.Status{LeaderName: "a"}
		for i, ms := range offsets {
			s.Frontends = append(s.Frontends, &controlpb.FrontendStatus{Name: "abc"[i:i+1] + ".r", Attached: true, ClockKnown: true, ClockOffMs: ms})
		}
		var snap admin.Snapshot
		checkClocks(&snap, s)
		if got := snap.Checks[0]; got.OK || !strings.HasPrefix(got.Text, want) {
			t.Errorf("check clocks = %+v, want a failure with %q", got, want)
		}
	}
}

// TestOnlyUnconfiguredSitesAreRetired compares a site without backends with one whose backends are down.
func TestOnlyUnconfiguredSitesAreRetired(t *testing.T) {
	list, _ := machines("a", "b", "c")
	list.Destinations = append(list.Destinations, &nodepb.Destination{Name: "wiki", Unreachable: "no backend"})
	expect := func(state string, tolerates int) {
		t.Helper()
		if o := AddCluster(&admin.Snapshot{}, list, now); o.Destinations[1].State != state || *o.Tolerates != tolerates {
			t.Errorf("site is %s, and the cluster tolerates %s; want %s and %d", o.Destinations[1].State, o.Tolerance(), state, tolerates)
		}
	}
	expect(StateRetired, 1)
	list.Nodes = append(list.Nodes, &nodepb.Node{Role: "backend", Name: "a", Destination: "wiki", State: nodepb.Node_STATE_DOWN})
	expect(StateDown, 0)
}

func TestToleranceNamesDependentSites(t *testing.T) {
	const general = "2 more failures: 5 of 5 voters are up"
	for listed, want := range map[string]string{
		"":           general,
		"a b c":      general,
		"b":          general + "; site main depends on b",
		"a b":        general + "; site main depends on a or b",
		"b e":        general + "; site main depends on b",
		"b stranger": general + "; site main depends on b",
		"e":          general + "; site main depends on e",
	} {
		list, nodes := machines("a", "b", "c", "d", "e")
		nodes["backend e"].Problem = "its service has failed"
		list.Destinations[0].Site, list.Destinations[0].OneAtATime = "main", strings.Fields(listed)
		o := AddCluster(&admin.Snapshot{}, list, now)
		if got := o.Tolerance(); got != want || o.CheckReboot() != nil {
			t.Errorf("one-at-a-time = %q: tolerance = %q, CheckReboot = %v; want %q and nil", listed, got, o.CheckReboot(), want)
		}
	}
}

func TestToleranceOfANewCluster(t *testing.T) {
	list, _ := machines("a", "b", "c")
	list.Destinations[0].LeaseHistory = &nodepb.LeaseHistory{FragileUntil: now.Unix() + 500}
	const want = "1 more failure: 3 of 3 voters are up; wait 9 minutes before a planned reboot"
	if o := AddCluster(&admin.Snapshot{}, list, now); o.Tolerance() != want || o.CheckReboot() == nil {
		t.Errorf("tolerance = %q, CheckReboot = %v; want %q and an error", o.Tolerance(), o.CheckReboot(), want)
	}
}

func TestReleaseExcusesNoOtherFault(t *testing.T) {
	for faulty, want := range map[string]bool{"backend b": true, "frontend b": false, "balancer b": false, "backend c": false} {
		list, nodes := machines("a", "b", "c")
		list.Destinations[0].PausedBackends = []string{"b"}
		nodes["backend b"].Problem, nodes[faulty].Problem = "a problem", "a problem"
		var snap admin.Snapshot
		AddCluster(&snap, list, now)
		if got := slices.ContainsFunc(snap.Checks, func(c admin.Check) bool { return c.Paused }); got != want {
			t.Errorf("with a problem of %s, a check is marked as paused = %t, want %t", faulty, got, want)
		}
	}
}

// TestBalancerThatIsNoMemberYet covers the time between a join and the first replicated state.
func TestBalancerThatIsNoMemberYet(t *testing.T) {
	var snap admin.Snapshot
	AddCluster(&snap, &nodepb.NodeList{Source: "a"}, now)
	if slices.ContainsFunc(snap.Checks, func(c admin.Check) bool { return c.Name == "preset" }) {
		t.Errorf("checks = %+v, want none of the preset", snap.Checks)
	}
}
