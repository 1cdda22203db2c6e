// Package mimic makes a Destination on several Onelease routers look, in the netDB, like a site on
// a single i2pd router. It defines how many tunnels a LeaseSet lists, how old they get, when they
// are replaced, and when the LeaseSet is published. A balancer follows a Schedule; a router without
// orders follows only a Rhythm. The timings are those of i2pd 2.58 (Tunnel.h,
// TunnelPool.h, Destination.h). Package test/observer measures the resemblance.
//
// This package is unsupported: any release may change, move or delete it.
package mimic

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Tunnels is the default number of tunnels in a LeaseSet, across all routers.
const Tunnels = 5

// Share divides a number among routers, and returns the part of the router with the given index. It
// is at least one. It applies to the tunnels of routers that take no orders, and to restricted
// gateway sets.
func Share(tunnels, router, routers int) int {
	share := tunnels / routers
	if router < tunnels%routers {
		share++
	}
	return max(share, 1)
}

const (
	// tick is the interval of i2pd's tunnel maintenance.
	tick = 15 * time.Second
	// poolTick is how often i2pd's maintenance loop checks its tunnel pools. A pool is due for
	// maintenance on every third check.
	poolTick = 5 * time.Second
	// renewAge is the age after which i2pd builds a tunnel's successor, at the next tick.
	renewAge = 570 * time.Second
	// AtOnce is the maximum number of missing tunnels that are requested together.
	AtOnce = 3
)

// A Rhythm is the maintenance schedule for the tunnels in a Destination's LeaseSet. i2pd maintains
// them every 15 seconds, so all leases of a site expire in phase with that cycle. The routers of
// one Destination therefore share a Rhythm, while other Destinations have different ones.
type Rhythm struct{ renew, replace time.Duration }

// NewRhythm derives a Rhythm from a random number that a site chooses at each start. As in i2pd,
// its two phases are a multiple of poolTick apart.
func NewRhythm(number uint64) Rhythm {
	const steps = uint64(tick / time.Second)
	renew, replace := time.Duration(number%steps)*time.Second, time.Duration(number/steps%steps)*time.Second
	return Rhythm{renew, replace.Truncate(poolTick) + renew%poolTick}
}

// next returns the first tick at or after t.
func next(t time.Time, phase time.Duration) time.Time {
	since := time.Duration(t.UnixNano()) - phase
	return t.Add((tick - since%tick) % tick)
}

// Renewal returns when to request the successor of a tunnel that was itself requested at the given
// time. The successor uses the same routers.
func (r Rhythm) Renewal(requested time.Time) time.Time {
	return next(requested.Add(renewAge+time.Second), r.renew)
}

// Replacement returns when to request replacements for tunnels that went missing at the given time,
// provided that other tunnels remain.
func (r Rhythm) Replacement(missing time.Time) time.Time { return next(missing, r.replace) }

// Replaced returns the latest replacement tick at or before now.
func (r Rhythm) Replaced(now time.Time) time.Time {
	return next(now.Add(time.Nanosecond-tick), r.replace)
}

// Ended returns when the loss of a tunnel is noticed if it expires at end without a successor.
func (r Rhythm) Ended(end time.Time) time.Time { return next(end.Add(time.Second), r.renew) }

const (
	publishDelay = 20 * time.Second
	// roundTrip is the approximate time that a floodfill takes to reply through tunnels.
	roundTrip = 1500 * time.Millisecond
	// verifyDelay is the time from a store until i2pd has verified it with a lookup.
	verifyDelay = roundTrip + 6*time.Second + roundTrip
)

// PublishIn returns how long to wait before publishing a changed LeaseSet, given the time of the
// last publication. Each further change restarts the wait.
func PublishIn(last, now time.Time) time.Duration {
	switch since := now.Sub(last); {
	case since < 0:
		return 0 // the clock was set back
	case since < roundTrip:
		// i2pd ignores a change while a store is pending. It notices the change at the verifying
		// lookup, and then waits for publishDelay.
		return verifyDelay + publishDelay - since
	case since < publishDelay:
		return publishDelay
	}
	return 0
}

// tieRank orders leases that expire in the same second. i2pd orders them by memory address, which is
// stable while they live and unrelated to anything in the LeaseSet.
func tieRank(key uint64, l i2p.Lease) uint64 {
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, key), l.Tunnel))
	return binary.BigEndian.Uint64(sum[:])
}

// List merges the routers' leases into those of one LeaseSet. It takes the longest-lived remaining
// lease from each router in turn, up to 16 in total. The result is sorted newest first, so that the
// order reveals nothing about the routers. The secret tieKey orders leases that end together.
func List(routers [][]i2p.Lease, now time.Time, tieKey uint64) []i2p.Lease {
	newest := func(a, b i2p.Lease) int {
		if a.End.Unix() != b.End.Unix() {
			return b.End.Compare(a.End)
		}
		return cmp.Compare(tieRank(tieKey, a), tieRank(tieKey, b))
	}
	lists := make([][]i2p.Lease, len(routers))
	for i, leases := range routers {
		lists[i] = slices.DeleteFunc(slices.Clone(leases), func(l i2p.Lease) bool { return !l.End.After(now) })
		slices.SortFunc(lists[i], newest)
	}
	var all []i2p.Lease
	for i, more := 0, true; more; i++ {
		more = false
		for _, list := range lists {
			if i < len(list) && len(all) < i2p.MaxLeases {
				all, more = append(all, list[i]), true
			}
		}
	}
	slices.SortFunc(all, newest)
	return all
}
