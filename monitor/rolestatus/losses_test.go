package rolestatus

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/monitor/admin"
)

// place gives the site data on one machine, and current copies on others.
func (c plantedCluster) place(holder string, replicas ...string) *controlpb.Data {
	data := &controlpb.Data{Chosen: holder, Replicated: len(replicas) > 0, WantsReplicas: len(replicas) > 0}
	for _, name := range replicas {
		data.Copies = append(data.Copies, &controlpb.DataCopy{Backend: name, State: controlpb.DataCopy_STATE_CURRENT, Voter: len(replicas) > 1})
	}

	d := c.list.Destinations[0]
	d.Data = data
	d.Exclusive = true
	d.Owner = holder
	return data
}

func (c plantedCluster) loseMajority() {
	c.loseLeader()
	c.list.LeaderlessMs = 10_000
	c.list.Destinations[0].Data.Stored = true
}

func TestVerdictOfASiteWithData(t *testing.T) {
	move := func(isPaused bool) *controlpb.DataMove {
		return &controlpb.DataMove{Id: 1, From: "a", To: "b", Paused: isPaused}
	}

	for name, test := range map[string]struct {
		plant           func(plantedCluster)
		headline        string
		state           admin.SiteState
		mentions, omits string
	}{
		"at rest": {
			func(c plantedCluster) { c.place("b") },
			"All is well", admin.SiteServing, "Site main tolerates the loss of a or c, but not of b, which has its data.", "",
		},
		"three machines could replicate": {func(c plantedCluster) { c.place("b") }, "All is well", admin.SiteServing, "replicate-data", ""},
		"replicated": {
			func(c plantedCluster) { c.place("b", "a", "c") },
			"All is well", admin.SiteServing, "tolerates the loss of any one machine", "replicate-data",
		},
		"a copy is behind": {
			func(c plantedCluster) { c.place("b", "a", "c").Copies[1].State = controlpb.DataCopy_STATE_BEHIND },
			"All is well", admin.SiteServing, "tolerates the loss of c, but not of b, which has its data, or of a.", "",
		},
		"one copy takes nothing over": {
			func(c plantedCluster) { c.place("b", "a") },
			"All is well", admin.SiteServing, "tolerates the loss of a or c, but not of b", "",
		},
		"another machine is lost": {
			func(c plantedCluster) { c.place("b"); c.lose("c") },
			"Serving, but 1 of 3 machines is down: c", admin.SiteServing, "the loss of no further machine", "only copy",
		},
		"its machine is lost": {
			func(c plantedCluster) {
				c.place("b")
				c.lose("b")
				c.setUnreachable(controlpb.Cause_CAUSE_DATA, "waiting")
			},
			"Not serving: waiting; 1 more fault", admin.SiteDown, "only copy of the data of main", "remove",
		},
		"a leader of 0.13 has lost its machine": {
			func(c plantedCluster) { c.list.Destinations[0].OneAtATime = []string{"b"}; c.lose("b") },
			"Serving, but 1 of 3 machines is down: b", admin.SiteServing, "only copy", "remove",
		},
		"its plugin has crashed here": {
			func(c plantedCluster) { c.place("a"); c.failService("a") },
			"Not serving: service web has a problem", admin.SiteDown, "", "Other machines serve",
		},
		"the data is copied": {
			func(c plantedCluster) { c.place("a").Move = move(false) },
			"Serving, and moving from a to b", admin.SiteServing, "", "",
		},
		"the routers fail meanwhile": {
			func(c plantedCluster) {
				c.place("a").Move = move(false)
				c.setUnreachable(controlpb.Cause_CAUSE_ROUTERS, "no router")
			},
			"Not serving: no router", admin.SiteDown, "", "",
		},
		"the source has paused before the leader knows": {
			func(c plantedCluster) {
				c.place("a").Move = move(false)
				c.local.NeedReachable(controlpb.Cause_CAUSE_NO_PERMIT, "any")
			},
			"Paused for a move from a to b", admin.SitePaused, "", "",
		},
		"the target has no permit yet": {
			func(c plantedCluster) {
				data := c.place("b")
				data.EndedMove = move(true)
				data.Handover = controlpb.Cause_CAUSE_MOVE
				c.setUnreachable(controlpb.Cause_CAUSE_NO_PERMIT, "any")
				c.local.Need("takeover", false, "", "no router has responded yet")
			},
			"Paused for a move from a to b", admin.SitePaused, "", "",
		},
		"the target is lost after the move": {
			func(c plantedCluster) {
				c.place("b").Handover = controlpb.Cause_CAUSE_MOVE
				c.setUnreachable(controlpb.Cause_CAUSE_DATA, "waiting")
			},
			"Not serving: waiting", admin.SiteDown, "", "",
		},
		"a takeover": {
			func(c plantedCluster) {
				c.place("b", "a", "c").State = controlpb.Data_STATE_UNHELD
				c.lose("b")
				c.setUnreachable(controlpb.Cause_CAUSE_TAKEOVER, "any")
			},
			"Paused for a takeover; 1 more fault", admin.SitePaused, "last held by b", "remove",
		},
		"a takeover needs no data of the lost machine": {
			func(c plantedCluster) {
				c.place("b", "a", "c").State = controlpb.Data_STATE_UNHELD
				c.lose("b")
				c.setUnreachable(controlpb.Cause_CAUSE_TAKEOVER, "any")
			},
			"Paused for a takeover; 1 more fault", admin.SitePaused, "start it", "only copy",
		},
		"an election": {
			func(c plantedCluster) { c.place("a"); c.loseLeader() },
			"The cluster has no majority", admin.SiteUnknown, "not served without a majority", "expires",
		},
		"no majority at the data": {
			func(c plantedCluster) { c.place("a"); c.loseMajority() },
			"The cluster has no majority; 1 more fault", admin.SiteDown, "Not serving: a site with data", "expires",
		},
		"no majority elsewhere": {
			func(c plantedCluster) { c.place("b"); c.loseMajority() },
			"The cluster has no majority; 1 more fault", admin.SiteUnknown, "Not served until a majority returns", "expires",
		},
		"the others serve": {
			func(c plantedCluster) { c.place("a", "b", "c"); c.loseMajority(); c.list.DistantLeader = "b" },
			"This machine is cut off from the others", admin.SiteUnknown, "", "Not serv",
		},
	} {
		v, _ := judgeWith(test.plant)
		if v.Headline != test.headline || v.Sites[0].State != test.state {
			t.Errorf("%s: verdict = %+v, want %q, and the site %s", name, v, test.headline, test.state)
		}

		text := fmt.Sprint(v.Faults, v.Note, v.Data)
		if !strings.Contains(text, test.mentions) || (test.omits != "" && strings.Contains(text, test.omits)) {
			t.Errorf("%s: verdict = %s, want %q, and no %q", name, text, test.mentions, test.omits)
		}
	}
}
