// Package mimic has the rules by which the netDB shows of a Destination above several
// routers of Onelease what it would show of a site with one i2pd: how many tunnels a LeaseSet
// lists, how old they get, when others follow, and when it is published. The times are those of
// i2pd 2.58 (Tunnel.h, TunnelPool.h, Destination.h). Package test/observer measures how well
// that works.
package mimic

import (
	"cmp"
	"hash/maphash"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Tunnels are in a LeaseSet by default, those of all routers together.
const Tunnels = 5

// Share returns how many of them one of several routers has: at least one, so that all are of use.
func Share(tunnels, router, routers int) int {
	share := tunnels / routers
	if router < tunnels%routers {
		share++
	}
	return max(share, 1)
}

const (
	// tick is how often i2pd looks after tunnels.
	tick = 15 * time.Second
	// poolTick is how often the same loop checks whether a pool is due, which it is at every third.
	poolTick = 5 * time.Second
	// renewAge is how old a tunnel is when i2pd asks for its successor, at the next tick.
	renewAge = 570 * time.Second
	// AtOnce is how many missing tunnels are asked for at one time.
	AtOnce = 3
)

// A Rhythm says when the tunnels in a Destination's LeaseSet are looked after. i2pd does so every 15
// seconds, and all leases of a site end in step with that. So the routers of one Destination share a
// Rhythm, and those of others have another.
type Rhythm struct{ renew, replace time.Duration }

// NewRhythm makes the Rhythm of a number, which a site draws at each start. As in i2pd, its two phases
// are a multiple of poolTick apart.
func NewRhythm(number uint64) Rhythm {
	const steps = uint64(tick / time.Second)
	renew, replace := time.Duration(number%steps)*time.Second, time.Duration(number/steps%steps)*time.Second
	return Rhythm{renew, replace.Truncate(poolTick) + renew%poolTick}
}

// next returns the first tick at a time or after it.
func next(t time.Time, phase time.Duration) time.Time {
	since := time.Duration(t.UnixNano()) - phase
	return t.Add((tick - since%tick) % tick)
}

// Renewal returns when the successor of a tunnel is asked for, through the same routers.
func (r Rhythm) Renewal(asked time.Time) time.Time {
	return next(asked.Add(renewAge+time.Second), r.renew)
}

// Replacement returns when others are asked for in place of tunnels that are missing since then, if
// some are left.
func (r Rhythm) Replacement(missing time.Time) time.Time { return next(missing, r.replace) }

// Replaced returns the last time at which that was done, or now.
func (r Rhythm) Replaced(now time.Time) time.Time {
	return next(now.Add(time.Nanosecond-tick), r.replace)
}

// Ended returns when a tunnel is missed that ends then and has no successor.
func (r Rhythm) Ended(end time.Time) time.Time { return next(end.Add(time.Second), r.renew) }

const (
	publishPause = 20 * time.Second
	// roundTrip is about how long a floodfill takes to reply through tunnels.
	roundTrip = 1500 * time.Millisecond
	// verified is when i2pd has looked up what it stored.
	verified = roundTrip + 6*time.Second + roundTrip
)

// PublishIn returns how long a LeaseSet that has changed waits until it is published, after the
// last one. Each later change restarts the wait.
func PublishIn(last, now time.Time) time.Duration {
	switch since := now.Sub(last); {
	case since < 0:
		return 0 // the clock was set back
	case since < roundTrip:
		// i2pd ignores a change while a store is pending. It notices at the lookup, and then pauses.
		return verified + publishPause - since
	case since < publishPause:
		return publishPause
	}
	return 0
}

// tieSeed orders leases that expire in the same second. i2pd orders them by memory address, which is
// stable while they live and unrelated to anything in the LeaseSet.
var tieSeed = maphash.MakeSeed()

// List returns the leases of a LeaseSet, given those of each router: up to 16, of each in turn
// the one that lives longest. The newest is first, so that the order tells nothing of the
// routers.
func List(routers [][]i2p.Lease, now time.Time) []i2p.Lease {
	newest := func(a, b i2p.Lease) int {
		return cmp.Or(cmp.Compare(b.End.Unix(), a.End.Unix()), cmp.Compare(maphash.Comparable(tieSeed, a.Tunnel), maphash.Comparable(tieSeed, b.Tunnel)))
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
