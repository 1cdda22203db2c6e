package tunnel

import "time"

// A floodfill sees the far end of the tunnel that brings a store, and the tunnel that is named for
// the reply. Neither may depend on how many of the Destination's leases this router supplies. So
// while a supplying pool publishes, it keeps tunnels for that purpose:
//
//   - A second spare, so that a listed tunnel need not stand in for a spare that has died.
//   - An outbound tunnel whose far end is drawn from all usable peers. The far ends of the other
//     outbound tunnels are fast peers, and that set changes sooner on a router that builds more.
//     The tunnel carries no other traffic, so visitors cannot cause its replacement.

// publishingTimeout is how long after its last publication a pool keeps those tunnels. A LeaseSet is
// published at least every ten minutes.
const publishingTimeout = 15 * time.Minute

func (p *Pool) publishingLocked() bool { return time.Since(p.publishedAt) < publishingTimeout }

// StartPublication notes that the Destination's LeaseSet is being published through this pool.
func (p *Pool) StartPublication() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.publishedAt = time.Now()
	p.wake()
}

// Reserved returns the outbound tunnel that is reserved for stores and lookups of the pool's own
// LeaseSet, or nil if there is none.
func (p *Pool) Reserved() *Outbound {
	p.mu.Lock()
	defer p.mu.Unlock()
	if path := pickAmong(p.stores.paths, nil); path != nil {
		return path.out
	}
	return nil
}

// Spare returns an inbound tunnel for a reply that must not show which leases are this router's, or
// nil if there is no inbound tunnel. A supplying pool prefers its first spare tunnel, which is
// replaced at the same rate however many tunnels are ordered, and then its second. Other pools
// return any tunnel.
func (p *Pool) Spare() *Inbound {
	p.mu.Lock()
	defer p.mu.Unlock()
	choices := [][]*path{p.inbound.paths, p.reserve.paths, p.listed.paths}
	if !p.supplying {
		choices = [][]*path{p.pathsLocked(true)}
	}
	for _, paths := range choices {
		if path := pickAmong(paths, nil); path != nil {
			return path.in
		}
	}
	return nil
}
