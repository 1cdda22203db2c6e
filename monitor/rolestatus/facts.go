package rolestatus

import (
	"cmp"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
)

// facts returns what the verdict needs to know about the cluster, given the list's overview.
func (l nodeList) facts(o *Overview) *admin.Cluster {
	c := &admin.Cluster{Leader: o.Leader, CutOff: o.CutOff}
	for i, d := range l.GetDestinations() {
		if o.Destinations[i].State != StateRetired {
			c.Sites = append(c.Sites, l.siteFacts(d, o.Destinations[i], o.at))
		}
	}
	for _, m := range o.Machines {
		c.Machines = append(c.Machines, l.machineFacts(m))
	}

	if !l.hasStates() {
		return c
	}
	for _, n := range roster.OfRole(l.NodeList, pki.Frontend) {
		c.Routers = append(c.Routers, admin.Router{
			Name:    n.GetName(),
			Machine: l.machineOf(n),
			Down:    isDown(n) || n.GetProblem() != "",
			Reason:  n.GetProblem(),
		})
	}
	return c
}

func (l nodeList) siteFacts(d *nodepb.Destination, row DestinationOverview, now time.Time) admin.Site {
	site := admin.Site{
		Name:    cmp.Or(row.Site, row.Name),
		State:   admin.SiteUnknown,
		Address: d.GetAddress(),
		Reason:  row.Unreachable,
		Owner:   row.Owner,

		HasNoBackend: row.BackendsUp == 0,
	}
	hasExpired := row.Expires != nil && !now.Before(*row.Expires)

	switch {
	case row.Paused:
		site.State = admin.SitePaused
	case row.State == StateDown:
		site.State = admin.SiteDown
	case row.State == StateUp, slices.Contains(roster.ServedAlone(l.NodeList), d):
		site.State = admin.SiteServing
	case hasExpired && !roster.MayOutlive(l.NodeList, d):
		site.Expired = *row.Expires
	}
	return site
}

func (l nodeList) machineFacts(m Machine) admin.Machine {
	facts := admin.Machine{Name: m.Name, Down: m.State == StateDown, Unknown: m.State == StateUnknown}
	if m.LastContact != nil {
		facts.LastContact = *m.LastContact
	}

	switch {
	case facts.Down:
		facts.Problems = []admin.Problem{{Text: lostMachineText(m.Name)}}
	case m.State == StateDegraded && l.hasStates():
		facts.Problems = m.causes
	}
	return facts
}

// causeOf returns a node's problem for the verdict. It returns none for a router, a locked balancer or a release, which
// the verdict learns of otherwise.
func (l nodeList) causeOf(n *nodepb.Node, text string) []admin.Problem {
	isOnlyLocked := isUp(n) && l.isLockedOut(n)
	if n.GetRole() == string(pki.Frontend) || isOnlyLocked || l.isPaused(n) {
		return nil
	}

	problem := admin.Problem{Text: text}
	for _, d := range l.GetDestinations() {
		if d.GetName() == n.GetDestination() {
			problem.Address = d.GetAddress()
		}
	}
	return []admin.Problem{problem}
}

// Judge sets the Verdict, as the leader's page gives it. Call it after AskNodes, once v has all its checks.
func (v *ClusterStatus) Judge() {
	snap := admin.Snapshot{Role: admin.RoleBalancer}
	hasLostMachine := false
	if v.Overview != nil {
		snap.Cluster = v.Overview.facts
		hasLostMachine = slices.ContainsFunc(v.Overview.Machines, func(m Machine) bool { return m.State == StateDown })
	}

	for _, c := range v.Checks {
		if c.Name == "running" && hasLostMachine { // it matters only until the leader has noticed
			continue
		}
		snap.Checks = append(snap.Checks, admin.Check{
			Name:     c.Name,
			OK:       c.OK,
			Advisory: c.Name != "running",
			Paused:   c.paused,
			Text:     c.Text,
		})
	}
	v.Verdict = new(snap.Verdict())
}
