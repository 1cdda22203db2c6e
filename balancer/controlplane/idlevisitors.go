package controlplane

import (
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/i2p"
)

// An idle visitor keeps a LeaseSet until it expires, and needs one of its leases to work. The cluster is
// fragile while a LeaseSet is valid that has lost a router, or whose leases were all on one machine. The
// evidence is part of the node list, so the next leader continues from it when this one is rebooted.

// addLeaseHistoryLocked continues the history of each Destination in a leader's list.
func (l *nodeList) addLeaseHistoryLocked(list *nodepb.NodeList, s *survey) {
	earlier := map[string]*nodepb.LeaseHistory{}
	for _, d := range l.views.balancer.GetDestinations() {
		earlier[d.GetAddress()] = d.GetLeaseHistory()
	}
	var machines []string
	for _, m := range s.members {
		machines = append(machines, m.ID)
	}

	for i, scope := range append([]i2p.Hash{{}}, s.state.Added()...) {
		d := list.Destinations[i]
		status := s.statuses[scope]
		history := continueHistory(earlier[d.GetAddress()], listingRouters(status, s.heldTunnels[scope]), s.now)
		if isOnOneMachine(status, machines) {
			history.FragileUntil = max(history.FragileUntil, status.GetMerged().GetExpires())
		}
		d.LeaseHistory = history
	}
}

// heldTunnels returns the tunnels of a Destination's Onelease routers, or nil.
func (n *Node) heldTunnels(hash i2p.Hash, status *controlpb.Status) map[string]fleet.Held {
	d, err := n.lookup(hash.Base32())
	if err != nil || !status.GetOwnRouters() {
		return nil
	}
	planner, err := d.fleet()
	if err != nil {
		return nil
	}
	return planner.HeldTunnels()
}

// listingRouters describes the routers that are up and have tunnels.
func listingRouters(status *controlpb.Status, held map[string]fleet.Held) (routers []*nodepb.LeaseHistory_Router) {
	for _, f := range status.GetFrontends() {
		own := held[f.GetName()]
		r := &nodepb.LeaseHistory_Router{
			Name:        f.GetName(),
			Tunnels:     own.IDs,
			ListedUntil: max(own.ListedUntil.Unix(), 0),
		}
		for _, lease := range f.GetLeases() {
			if !status.GetOwnRouters() {
				r.Tunnels = append(r.Tunnels, lease.GetTunnelId())
			}
			if f.GetListed() > 0 {
				r.ListedUntil = max(r.ListedUntil, lease.GetEndMs()/1000)
			}
		}
		if f.GetUp() && len(r.Tunnels) > 0 {
			routers = append(routers, r)
		}
	}
	return routers
}

// continueHistory compares the routers with those of the earlier history, which may be nil. A router that
// has none of its earlier tunnels has lost its leases. One that is absent may still return with them.
func continueHistory(earlier *nodepb.LeaseHistory, present []*nodepb.LeaseHistory_Router, now time.Time) *nodepb.LeaseHistory {
	next := &nodepb.LeaseHistory{Routers: present, FragileUntil: earlier.GetFragileUntil()}
	for _, old := range earlier.GetRouters() {
		at := slices.IndexFunc(present, func(r *nodepb.LeaseHistory_Router) bool { return r.Name == old.Name })
		wasHeld := func(id uint32) bool { return slices.Contains(old.Tunnels, id) }
		switch {
		case old.ListedUntil <= now.Unix():
		case at < 0:
			next.Routers = append(next.Routers, &nodepb.LeaseHistory_Router{
				Name:        old.Name,
				Tunnels:     old.Tunnels,
				ListedUntil: old.ListedUntil,
				Absent:      true,
			})
		case slices.ContainsFunc(present[at].Tunnels, wasHeld):
			present[at].ListedUntil = max(present[at].ListedUntil, old.ListedUntil)
		default:
			next.FragileUntil = max(next.FragileUntil, old.ListedUntil)
		}
	}
	return next
}

// isOnOneMachine reports whether only one machine can supply leases, as in a new cluster. It ignores stock
// routers, where that is common and no wait would change it.
func isOnOneMachine(status *controlpb.Status, machines []string) bool {
	supplying := map[string]bool{}
	for _, f := range status.GetFrontends() {
		if f.GetListed() > 0 || (f.GetServing() && !f.GetDraining()) {
			supplying[roster.MachineOf(f.GetName(), machines)] = true
		}
	}
	return status.GetOwnRouters() && len(supplying) == 1
}
