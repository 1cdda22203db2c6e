package observer

import (
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
)

// clusterSite models a site on four i2pd routers, whose balancer publishes one LeaseSet for all.
func (n *network) clusterSite() (stored history) {
	policy, header, routers := balancer.DefaultPolicy(), n.newHeader(), generateSites(4, n.i2pdSite)
	for now := n.start; now.Before(n.end); now = now.Add(policy.MergedRefresh) {
		var leases []i2p.Lease
		for i, h := range routers {
			for len(h) > 1 && !h[1].Published.After(now) {
				h = h[1:]
			}
			routers[i] = h
			for _, l := range h[0].Leases[:min(len(h[0].Leases), policy.Tunnels)] {
				l.End = now.Add(min(l.End.Sub(now), policy.MergedLife))
				leases = append(leases, l)
			}
		}
		stored = append(stored, newLeaseSet(header, now, leases))
	}
	return stored
}
