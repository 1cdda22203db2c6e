package stock

import (
	"cmp"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A pool holds the leases of one router.
type pool struct {
	frontend string
	leases   []i2p.Lease
}

// chooseLeases picks up to i2p.MaxLeases leases for the published LeaseSet, round-robin and longest-lived
// first, so that the routers' shares differ by at most one while they have leases. Leases that
// expire within minLifetime are used only if no router has a longer-lived lease. If there are more
// pools than fit, turn selects the first pool, so that every router is listed eventually.
func chooseLeases(pools []pool, now time.Time, minLifetime time.Duration, turn int) []i2p.Lease {
	if chosen := roundRobin(pools, now.Add(minLifetime), turn); len(chosen) > 0 {
		return chosen
	}
	return roundRobin(pools, now, turn)
}

// roundRobin takes leases from the pools in turn, until the LeaseSet is full or no lease is left
// that expires after the given time.
func roundRobin(pools []pool, after time.Time, turn int) []i2p.Lease {
	sorted := make([][]i2p.Lease, 0, len(pools))
	for i := range pools {
		if leases := longestLived(pools[(i+turn)%len(pools)].leases, after); len(leases) > 0 {
			sorted = append(sorted, leases)
		}
	}
	chosen := make([]i2p.Lease, 0, i2p.MaxLeases)
	for round := 0; len(chosen) < i2p.MaxLeases; round++ {
		prevLen := len(chosen)
		for _, leases := range sorted {
			if round < len(leases) && len(chosen) < i2p.MaxLeases {
				chosen = append(chosen, leases[round])
			}
		}
		if len(chosen) == prevLen {
			break
		}
	}
	return chosen
}

// longestLived returns the leases that expire after the given time, latest expiry first.
func longestLived(leases []i2p.Lease, after time.Time) []i2p.Lease {
	alive := make([]i2p.Lease, 0, len(leases))
	for _, l := range leases {
		if l.End.After(after) {
			alive = append(alive, l)
		}
	}
	slices.SortFunc(alive, func(a, b i2p.Lease) int { return b.End.Compare(a.End) })
	return alive
}

// sortByTunnel sorts leases by tunnel ID, so that their order does not reveal which leases belong
// to the same router. The same set of leases always sorts into the same order.
func sortByTunnel(leases []i2p.Lease) {
	slices.SortFunc(leases, func(a, b i2p.Lease) int {
		return cmp.Or(cmp.Compare(a.Tunnel, b.Tunnel), slices.Compare(a.Gateway[:], b.Gateway[:]))
	})
}

// tunnelKey identifies a tunnel.
type tunnelKey struct {
	gateway i2p.Hash
	tunnel  uint32
}

func keyOf(l i2p.Lease) tunnelKey { return tunnelKey{l.Gateway, l.Tunnel} }

// sameTunnels reports whether a and b have the same tunnels, in any order.
func sameTunnels(a, b []i2p.Lease) bool {
	known := tunnelsOf(a)
	return len(a) == len(b) && !slices.ContainsFunc(b, func(l i2p.Lease) bool { return !known[keyOf(l)] })
}

// shareTunnels reports whether a and b have a tunnel in common.
func shareTunnels(a, b []i2p.Lease) bool { return anyListed(a, tunnelsOf(b)) }

func tunnelsOf(leases []i2p.Lease) map[tunnelKey]bool {
	tunnels := map[tunnelKey]bool{}
	for _, l := range leases {
		tunnels[keyOf(l)] = true
	}
	return tunnels
}

func anyListed(leases []i2p.Lease, listed map[tunnelKey]bool) bool {
	return slices.ContainsFunc(leases, func(l i2p.Lease) bool { return listed[keyOf(l)] })
}
