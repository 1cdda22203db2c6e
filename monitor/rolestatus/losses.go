package rolestatus

import (
	"cmp"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
)

// This file says what the loss of each machine would mean for a site with data.

// lossesOf returns admin.Site.Losses.
func (l nodeList) lossesOf(d *nodepb.Destination, o *Overview) (losses admin.Losses) {
	data := d.GetData()
	if data == nil || o.Tolerates == nil || data.GetStored() || data.GetState() != controlpb.Data_STATE_PLACED {
		return losses
	}

	for _, m := range o.Machines {
		switch {
		case m.State == StateDown:
		case l.runsWithout(m.Name, o) && l.keepsData(data, m.Name):
			losses.Tolerated = append(losses.Tolerated, m.Name)
		default:
			losses.Fatal = append(losses.Fatal, m.Name)
		}
	}

	hosts := l.machinesWith(func(n *nodepb.Node) bool { return n.GetDestination() == d.GetName() && l.whole[n.GetName()] })
	losses.CouldReplicate = !data.GetWantsReplicas() && len(hosts) >= roster.ReplicaCount
	return losses
}

// runsWithout reports whether the other machines would have a leader that signs, and working routers.
func (l nodeList) runsWithout(machine string, o *Overview) bool {
	count := func(match func(*nodepb.Node) bool) int {
		return len(l.machinesWith(func(n *nodepb.Node) bool { return l.machineOf(n) != machine && match(n) }))
	}
	hasWorking := func(match func(*nodepb.Node) bool) bool {
		return count(func(n *nodepb.Node) bool { return works(n) && match(n) }) > 0
	}

	voters := count(roster.CanVote)
	mayBreakPaths := len(o.MissingPaths) > 0 && max(*o.Tolerates, o.ToleratesLater) == 0 && voters < l.writingVoters()
	switch {
	case voters <= o.Voters/2, mayBreakPaths, !hasWorking((*nodepb.Node).GetVoter):
		return false
	case len(roster.OfRole(l.NodeList, pki.Frontend)) == 0: // the backends have access files
		return true
	}
	return hasWorking((*nodepb.Node).GetServes) && hasWorking((*nodepb.Node).GetPublishes)
}

// keepsData reports whether a backend could serve the data after the loss of a machine, without a command.
func (l nodeList) keepsData(data *controlpb.Data, machine string) bool {
	isLost := func(backend string) bool { return roster.MachineOf(backend, l.names) == machine }

	voters, remaining := 1, 1 // the holder
	for _, c := range data.GetCopies() {
		if !c.GetVoter() {
			continue
		}
		voters++
		if c.GetState() == controlpb.DataCopy_STATE_CURRENT && !isLost(c.GetBackend()) {
			remaining++
		}
	}

	if isLost(data.GetChosen()) {
		return data.GetReplicated() && data.GetExposure() == "" && remaining-1 > voters/2
	}
	return remaining > voters/2
}

// lostMachineText says what to do about a machine that is down. Its removal is no advice if that could give data up.
func (l nodeList) lostMachineText(machine string) string {
	var sites []string
	for _, d := range l.served() {
		isNeeded := func(n *nodepb.Node) bool {
			isOnlyServer := slices.Equal(d.GetOneAtATime(), []string{n.GetName()})
			hasData := isOnlyServer || roster.MayHaveOnlyCopy(d.GetData(), n.GetName())
			return n.GetDestination() == d.GetName() && l.machineOf(n) == machine && hasData
		}
		if slices.ContainsFunc(l.GetNodes(), isNeeded) {
			sites = append(sites, cmp.Or(d.GetSite(), d.GetName()))
		}
	}

	isTakenOver := func(d *nodepb.Destination) bool { return d.GetData().GetState() == controlpb.Data_STATE_UNHELD }
	if len(sites) == 0 && slices.ContainsFunc(l.served(), isTakenOver) { // a removal would be refused
		return machine + " is down or cut off: start it"
	}
	if len(sites) > 0 {
		return machine + " is down or cut off: start it, since it may have the only copy of the data of " + strings.Join(sites, ", ")
	}
	return machine + " is down or cut off: start it, or remove it with onelease cluster remove " + machine
}
