package observer

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// The constants of Java I2P 2.7 (TunnelPool, ExpireJob, RepublishLeaseSetJob).
const (
	javaQuantity        = 2
	javaDropMargin      = 37 * time.Second // a tunnel is dropped between one and two times this long before it expires
	javaRebuildMargin   = 65 * time.Second // its successor is requested this long before it is dropped
	javaRetryDelay      = 10 * time.Second
	javaPublishInterval = time.Minute
	javaPublishDelay    = 3 * time.Second
	javaFastPeersPerHop = 8 // size of a quarter of the fast peers, of which there are 8 to 40
)

// javaSite is a coarse model of a site on Java I2P, as a control that the observer must recognise.
func (n *network) javaSite() (stored history) {
	var fastPeers [3][javaFastPeersPerHop]*netsim.Peer
	selectHops := func(now time.Time) (hops []*netsim.Peer) {
		for position := range fastPeers {
			p := &fastPeers[position][n.rng.IntN(javaFastPeersPerHop)]
			if *p == nil || !(*p).Running(now) {
				*p = n.pickPeer(n.hops, (*netsim.Peer).Running, now)
			}
			hops = append(hops, *p)
		}
		return hops
	}
	type listing struct {
		lease       i2p.Lease
		from, until time.Time
	}
	var listings []listing
	var changes []time.Time
	for range javaQuantity {
		for now := epoch; now.Before(n.end); {
			hops, path := selectHops(now), delivery{net: n, at: now}
			if rejecters := path.requestBuild(hops); len(rejecters) > 0 || path.lost {
				now = now.Add(javaRetryDelay)
				continue
			}
			lease := i2p.Lease{Gateway: hops[0].Hash, Tunnel: n.rng.Uint32(), End: now.Add(leaseLifetime * time.Second).Truncate(time.Second)}
			until := lease.End.Add(-javaDropMargin - n.randDuration(javaDropMargin))
			listings, changes = append(listings, listing{lease, path.at, until}), append(changes, path.at, until)
			now = until.Add(-javaRebuildMargin)
		}
	}
	slices.SortFunc(changes, time.Time.Compare)
	slices.SortFunc(listings, func(a, b listing) int { return newestFirst(a.lease, b.lease) })
	header, published := n.newHeader(), epoch
	for _, change := range changes {
		if change.Before(published) {
			continue
		}
		published = published.Add(max(change.Sub(published)+javaPublishDelay, javaPublishInterval))
		var leases []i2p.Lease
		for _, l := range listings {
			if l.from.Before(published) && published.Before(l.until) && len(leases) < javaQuantity {
				leases = append(leases, l.lease)
			}
		}
		stored = append(stored, newLeaseSet(header, published, leases))
	}
	return stored
}
