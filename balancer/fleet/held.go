package fleet

import "time"

// Held describes a router's inbound tunnels.
type Held struct {
	// IDs are those of all tunnels in its last report, listed or not.
	IDs []uint32
	// ListedUntil is when all leases have expired that it has had, or was asked for.
	ListedUntil time.Time
}

// HeldTunnels returns the tunnels of each router.
func (f *Fleet) HeldTunnels() map[string]Held {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := map[string]Held{}
	for _, r := range f.routers {
		held := Held{ListedUntil: r.listedUntil}
		for _, t := range r.tunnels {
			held.IDs = append(held.IDs, t.Lease.Tunnel)
		}
		all[r.name] = held
	}
	return all
}
