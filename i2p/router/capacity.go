package router

import (
	"cmp"

	"github.com/onelease/onelease/i2p/router/edgedir"
)

// Capacity returns the rate at which one Destination may currently send, and the rate at which all
// Destinations together can receive, in bytes per second. Both are the bandwidth limit minus
// transit traffic. The sending rate also excludes the share of the other Destinations.
func (r *Router) Capacity() (send, receive int) {
	transit := min(r.tunnels.Stats().TransitLoad, 1) * float64(max(r.config.Share, 0)) / 100
	receive = int(float64(r.bandwidth()) * max(1-transit, minOwnShare))
	return r.senders.Share(receive), receive
}

// bandwidth returns the lower of the router's limit and its edge's, in bytes per second.
func (r *Router) bandwidth() int {
	if r.edge == nil {
		return r.config.Bandwidth
	}
	configured := int64(r.config.Bandwidth)
	return int(min(configured, cmp.Or(r.edge.bandwidth.Load(), configured)))
}

// edgeSharePercent is the part of its numeric bandwidth above which i2pd begins to refuse tunnels, ours
// among them. (i2pd 2.58, TransitTunnel.cpp: HandleShortTransitTunnelBuildMsg.)
const edgeSharePercent = 70

// edgeBandwidth returns the bytes per second that may be sent through an edge, or 0 if it has no limit.
func edgeBandwidth(edge *edgedir.Edge) int64 {
	return int64(edge.BandwidthLimit()) << 10 * edgeSharePercent / 100
}

// minOwnShare is the part of the bandwidth that transit traffic cannot take from Destinations.
const minOwnShare = 0.2

// Capacity returns the capacity of the Pool's Router.
func (p *Pool) Capacity() (send, receive int) { return p.r.Capacity() }
