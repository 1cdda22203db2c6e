package router

// Capacity returns the rate at which one Destination may currently send, and the rate at which all
// Destinations together can receive, in bytes per second. Both are the bandwidth limit minus
// transit traffic. The sending rate also excludes the share of the other Destinations.
func (r *Router) Capacity() (send, receive int) {
	transit := min(r.tunnels.Stats().TransitLoad, 1) * float64(max(r.config.Share, 0)) / 100
	receive = int(float64(r.config.Bandwidth) * max(1-transit, minOwnShare))
	return r.senders.Share(receive), receive
}

// minOwnShare is the part of the bandwidth that transit traffic cannot take from Destinations.
const minOwnShare = 0.2

// Capacity returns the capacity of the Pool's Router.
func (p *Pool) Capacity() (send, receive int) { return p.r.Capacity() }
