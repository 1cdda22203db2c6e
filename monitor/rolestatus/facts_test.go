package rolestatus

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
)

// A plantedCluster is what machine a of three knows.
type plantedCluster struct {
	list  *nodepb.NodeList
	nodes map[string]*nodepb.Node
	local *admin.Snapshot // the checks of its site
}

func (c plantedCluster) lose(machine string) {
	for _, role := range []string{"balancer ", "frontend ", "backend "} {
		c.nodes[role+machine].State = nodepb.Node_STATE_DOWN
	}
}

func (c plantedCluster) failService(machines ...string) {
	for _, m := range machines {
		c.nodes["backend "+m].Problem = "service web: refused"
		if m == "a" {
			c.local.Need("takeover", false, "", "this machine could not take over")
			c.local.NeedService("web", "proxy", false, "", "refused")
		}
	}
	if len(machines) == 3 {
		c.list.Destinations[0].Unreachable = "backend b: service web: refused"
		c.list.Destinations[0].Cause = controlpb.Cause_CAUSE_SERVICES
	}
}

func (c plantedCluster) drain(machines ...string) {
	c.list.Drained = machines
	for _, m := range machines {
		c.nodes["backend "+m].Fault = new(c.nodes["backend "+m].Problem)
		c.nodes["backend "+m].Problem = roster.DrainedProblem(m, c.nodes["backend "+m].Problem)
		if m == "a" {
			c.local.Advise("drain a.r", false, "", "taken out of service")
		}
	}
}

func (c plantedCluster) setUnreachable(cause controlpb.Cause, reason string) {
	c.list.Destinations[0].Unreachable = reason
	c.list.Destinations[0].Cause = cause
	c.list.Destinations[0].Paused = ctlwire.IsPause(cause)
	c.local.NeedReachable(cause, reason)
}

func (c plantedCluster) setReach(r admin.Reach) {
	r.Explains = c.list.Destinations[0].Cause
	c.local.NeedReachable(r.Explains, c.list.Destinations[0].Unreachable)
	c.local.SetReach(r)
}

func (c plantedCluster) loseLeader() {
	c.list.Leader = ""
	for _, n := range c.nodes {
		if n.Name != "a" {
			n.State = 0
		}
	}
	c.local.Need("takeover", false, "", "no leader")
}

func judgeWith(plant func(plantedCluster)) (admin.Verdict, *Overview) {
	c := plantedCluster{local: new(admin.Snapshot)}
	c.list, c.nodes = machines("a", "b", "c")
	c.list.Destinations[0].Address = "main.b32.i2p"
	c.list.Destinations[0].Site = "main"
	c.local.SetSite("main", "main.b32.i2p")
	plant(c)

	var shared admin.Snapshot
	overview := AddCluster(&shared, c.list, now)
	overview.MarkSelf("a")
	snap := &admin.Snapshot{Role: admin.RoleUp}
	snap.JoinSite("", c.local)
	snap.JoinSite("", &shared)
	overview.Qualify(snap)
	return snap.Verdict(), overview
}

func TestVerdictOfACluster(t *testing.T) {
	for _, test := range []struct {
		plant    func(plantedCluster)
		headline string
		state    admin.SiteState
		mentions []string
	}{
		{func(plantedCluster) {}, "All is well", admin.SiteServing, []string{"tolerates 1 more failure"}},
		{
			func(c plantedCluster) { c.failService("a") },
			"Serving, but service web fails on this machine", admin.SiteServing, []string{"refused", "Other machines serve"},
		},
		{
			func(c plantedCluster) { c.failService("b") },
			"Serving, but machine b has a problem", admin.SiteServing, []string{"service web: refused"},
		},
		{
			func(c plantedCluster) { c.nodes["frontend b"].Problem = "its router is down" },
			"Serving, but 1 of 3 routers is down: b.r", admin.SiteServing, nil,
		},
		{
			func(c plantedCluster) { c.drain("b") },
			"Serving, but machine b is drained", admin.SiteServing, []string{"onelease undrain b"},
		},
		{func(c plantedCluster) { c.drain("a") }, "Serving, but machine a is drained", admin.SiteServing, nil},
		{
			func(c plantedCluster) { c.failService("b"); c.drain("b") },
			"Serving, but machine b has a problem; 1 more fault", admin.SiteServing, []string{"service web: refused", "Machine b is drained"},
		},
		{
			func(c plantedCluster) {
				c.drain("a", "c")
				c.failService("b")
				c.list.Destinations[0].Owner = "c"
				c.setUnreachable(controlpb.Cause_CAUSE_NO_BACKEND, "backend c: neither the owner nor an attached backend accepts new visitors")
			},
			"Not serving: backend b: service web: refused; 1 more fault", admin.SiteDown, []string{"Machines a, c are drained"},
		},
		{
			func(c plantedCluster) { c.setUnreachable(controlpb.Cause_CAUSE_UNCONFIRMED, "any words") },
			"Starting: the netDB has not confirmed the current LeaseSet yet", admin.SiteStarting, nil,
		},
		{
			func(c plantedCluster) {
				c.failService("a", "b", "c")
				c.setReach(admin.Reach{State: admin.SitePartial})
			},
			"Serving only a part of the site: service web has a problem", admin.SitePartial, nil,
		},
		{
			func(c plantedCluster) {
				c.failService("a", "b", "c")
				c.setReach(admin.Reach{State: admin.SiteServing})
			},
			"Serving, but service web fails on this machine; 2 more faults", admin.SiteServing, nil,
		},
		{
			func(c plantedCluster) {
				c.failService("a", "b", "c")
				c.local.Checks = c.local.Checks[:1]
				c.setReach(admin.Reach{State: admin.SiteServing, HasRecovered: true})
			},
			"Serving, but a service has only just recovered", admin.SiteServing, nil,
		},
		{
			func(c plantedCluster) { // the owner has a reason of its own
				c.local.SetReach(admin.Reach{State: admin.SiteServing})
				c.local.NeedReachable(controlpb.Cause_CAUSE_ROUTERS, "no router responds")
			},
			"Not serving: no router responds", admin.SiteDown, nil,
		},
		{
			func(c plantedCluster) { c.lose("c") },
			"Serving, but 1 of 3 machines is down: c", admin.SiteServing, []string{"start it, or remove it", "no further failure"},
		},
		{
			func(c plantedCluster) { c.failService("a", "b", "c"); c.lose("c") },
			"Not serving: service web has a problem; 1 more fault", admin.SiteDown, []string{"1 of 3 machines is down: c", "no further failure"},
		},
		{
			func(c plantedCluster) {
				c.list.Destinations = append(c.list.Destinations, &nodepb.Destination{Name: "blog", Address: "blog", Unreachable: "no owner"})
				c.list.Nodes = append(c.list.Nodes, &nodepb.Node{Role: "backend", Name: "b", Destination: "blog", State: nodepb.Node_STATE_UP})
			},
			"Not serving blog: no owner", admin.SiteServing, nil,
		},
		{
			func(c plantedCluster) { c.failService("a"); c.list.Destinations[0].Unreachable = "no tunnels" },
			"Not serving: no tunnels", admin.SiteDown, []string{"refused"},
		},
		{plantedCluster.loseLeader, "The cluster has no majority", admin.SiteUnknown, []string{"[start the machines that are down if they run", "expires at"}},
		{
			func(c plantedCluster) { c.loseLeader(); c.list.Destinations[0].Expires = now.Unix() - 5 },
			"The cluster has no majority; 1 more fault", admin.SiteUnknown, []string{"The last LeaseSet that this machine knows has expired"},
		},
		{
			func(c plantedCluster) { c.loseLeader(); c.list.NeverLed = true },
			"Starting: this machine is looking for the leader", admin.SiteUnknown, nil,
		},
		{
			func(c plantedCluster) { c.loseLeader(); c.list.NeverLed = true; c.list.LeaderlessMs = 15_000 },
			"The cluster has no majority", admin.SiteUnknown, []string{"cluster recover"},
		},
		{
			func(c plantedCluster) { c.loseLeader(); c.list.DistantLeader = "b" },
			"This machine is cut off from the others", admin.SiteUnknown, nil,
		},
		{
			func(c plantedCluster) {
				c.loseLeader()
				c.list.Destinations[0].Caretaker = &nodepb.Caretaker{Enabled: true, Since: now.Unix()}
			},
			"The cluster has no majority", admin.SiteServing, []string{"[this machine (a) serves the site alone"},
		},
	} {
		v, overview := judgeWith(test.plant)
		if row := overview.Destinations[0]; row.State == StateDown && cmp.Or(row.Condition, string(admin.SiteDown)) != string(test.state) {
			t.Errorf("row of the site = %+v, want the condition %s", row, test.state)
		}
		if v.Headline != test.headline || v.Sites[0].State != test.state {
			t.Errorf("verdict = %+v, want %q, and the site %s", v, test.headline, test.state)
		}
		for _, want := range test.mentions {
			if !strings.Contains(fmt.Sprint(v), want) {
				t.Errorf("verdict = %+v, want it to mention %q", v, want)
			}
		}
	}
}
