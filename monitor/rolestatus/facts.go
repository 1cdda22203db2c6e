package rolestatus

import (
	"cmp"
	"slices"

	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/backendstatus"
)

// facts returns what the verdict needs to know about the cluster, given the list's overview.
func (l nodeList) facts(o *Overview) *admin.Cluster {
	c := &admin.Cluster{Leader: o.Leader, CutOff: o.CutOff, IsStarting: l.isStarting()}
	c.HasNoPermits = !c.IsStarting && l.leaderless() >= ctlwire.PermitLifetime
	for i, d := range l.GetDestinations() {
		if o.Destinations[i].State != StateRetired {
			c.Sites = append(c.Sites, l.siteFacts(d, o.Destinations[i], o))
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

func (l nodeList) siteFacts(d *nodepb.Destination, row DestinationOverview, o *Overview) admin.Site {
	site := admin.Site{
		Name:    cmp.Or(row.Site, row.Name),
		State:   admin.SiteUnknown,
		Address: d.GetAddress(),
		Reason:  row.Unreachable,
		Cause:   roster.CauseOf(d),
		Owner:   row.Owner,

		NeedsPermit: roster.NeedsMajority(l.NodeList, d),
		Data:        d.GetData(),
		Losses:      l.lossesOf(d, o),

		LeaderReason: d.GetUnreachable(),
		HasNoBackend: row.BackendsUp == 0,
	}
	hasExpired := row.Expires != nil && !o.at.Before(*row.Expires)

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
	facts.Drained = slices.Contains(l.GetDrained(), m.Name)
	if m.LastContact != nil {
		facts.LastContact = *m.LastContact
	}

	switch {
	case facts.Down:
		facts.Problems = []admin.Problem{{Text: l.lostMachineText(m.Name)}}
	case m.State == StateDegraded && l.hasStates():
		facts.Problems = m.causes
	}
	return facts
}

// causeOf returns a node's problem for the verdict. It returns none for a router, a locked balancer, a pause or a drain,
// which the verdict learns of otherwise.
func (l nodeList) causeOf(n *nodepb.Node, text string) []admin.Problem {
	isOnlyLocked := isUp(n) && l.isLockedOut(n)
	if n.GetRole() == string(pki.Frontend) || isOnlyLocked || l.isPaused(n) {
		return nil
	}

	if l.isDrained(n) {
		if roster.FaultOf(n) == "" {
			return nil
		}
		text = l.called(n) + ": " + roster.FaultOf(n)
	}

	problem := admin.Problem{Text: text}
	for _, d := range l.GetDestinations() {
		if d.GetName() == n.GetDestination() {
			problem.Address = d.GetAddress()
		}
	}
	return []admin.Problem{problem}
}

// whyDown returns the leader's reason why a Destination is unreachable. That blames the owner for all backends, so for a
// drained owner it names one that should serve instead.
func (l nodeList) whyDown(d *nodepb.Destination) string {
	if !slices.Contains(l.GetDrained(), d.GetOwner()) || !backendstatus.BlamesBackends(roster.CauseOf(d)) {
		return d.GetUnreachable()
	}

	for _, n := range l.GetNodes() {
		shouldServe := n.GetDestination() == d.GetName() && isUp(n) && !slices.Contains(l.GetDrained(), n.GetName())
		if shouldServe && n.GetProblem() != "" {
			return "backend " + n.GetName() + ": " + n.GetProblem()
		}
	}
	return "no machine that is in service accepts new visitors"
}

// Qualify sets the Condition of the Destinations, given the complete Snapshot that has o. It does nothing if o is nil.
func (o *Overview) Qualify(snap *admin.Snapshot) {
	isDoubtful := func(d DestinationOverview) bool { return d.State == StateDown || d.State == StateUnknown }
	if o == nil || !slices.ContainsFunc(o.Destinations, isDoubtful) {
		return
	}

	for _, site := range snap.Verdict().Sites {
		i := slices.IndexFunc(o.Destinations, func(d DestinationOverview) bool { return d.b32 == site.Address })
		if i < 0 {
			continue
		}

		switch row := &o.Destinations[i]; {
		case row.State == StateDown && site.State != admin.SiteDown && site.State != admin.SiteUnknown:
			row.Condition = string(site.State)
		case row.State == StateUnknown && site.State == admin.SiteDown:
			row.Condition = string(site.State)
		}
	}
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
			Cause:    c.cause,
			Text:     c.Text,
		})
	}
	v.Verdict = new(snap.Verdict())
	v.Data = v.Verdict.Data
	v.Overview.Qualify(&snap)
}
