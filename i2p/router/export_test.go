package router

import "github.com/onelease/onelease/i2p"

// ExploratoryHops returns the hops of each exploratory tunnel.
func (r *Router) ExploratoryHops() (all [][]i2p.Hash) {
	in, out := r.exploratory.Tunnels()
	for _, t := range in {
		all = append(all, t.Hops())
	}
	for _, t := range out {
		all = append(all, t.Hops())
	}
	return all
}

// EdgeIdentity returns the hash of the identity in the latest session with the edge.
func (r *Router) EdgeIdentity() i2p.Hash { return *r.edge.self.Load() }
