package tunnel

import (
	"errors"
	"slices"
	"sync"
	"time"
)

// An Edge is the operator's own stock router. It is the hop adjacent to this router in every
// tunnel, so to the network it appears to be the creator of the tunnels. The edge does not count as
// one of a tunnel's hops: lengths, quotas, penalties and the results of Hops cover only the public
// hops beyond the edge. The exception is a startup tunnel, whose only hop is the edge itself, and
// which resembles a zero-hop tunnel of i2pd.
type Edge interface {
	Hop() Hop
}

// ErrEdge means that a build failed at the edge, so none of the tunnel's hops is penalized.
var ErrEdge = errors.New("the build failed at the edge")

// route returns all routers that a tunnel's messages pass through, in order, including the edge.
func (t *Tunnels) route(hops []Hop, inbound bool) []Hop {
	if t.cfg.Edge == nil {
		return hops
	}
	switch edge := t.cfg.Edge.Hop(); {
	case len(hops) == 1 && hops[0].Router == edge.Router:
		return hops
	case inbound:
		return append(slices.Clip(hops), edge)
	default:
		return append([]Hop{edge}, hops...)
	}
}

// hopIndex converts an index into a tunnel's route to an index into its hops. It returns -1 if the
// index refers to the edge.
func (t *Tunnels) hopIndex(failed int, route []Hop, inbound bool) int {
	switch {
	case t.cfg.Edge == nil || failed < 0:
		return failed
	case !inbound:
		return failed - 1
	case failed == len(route)-1:
		return -1
	}
	return failed
}

// Build requests are sent in bursts of at most buildBurst, separated by buildPause. i2pd 2.59
// silently drops a session's build requests after the sixth, until there is a pause of 500 ms.
const (
	buildBurst = 4
	buildPause = 700 * time.Millisecond
)

// A pacer spaces the build requests that we send to the edge. A token bucket cannot do that: it
// would follow a burst with evenly spaced requests, and so either leave no pause or be much slower.
type pacer struct {
	mu    sync.Mutex
	last  time.Time // send time of the latest request; may be in the future
	burst int       // requests since the last pause
}

// reserve returns how long the next request must wait.
func (p *pacer) reserve(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case now.Sub(p.last) > buildPause:
		p.last = now
		p.burst = 0
	case p.burst == buildBurst:
		p.last = p.last.Add(buildPause)
		p.burst = 0
	case now.After(p.last):
		p.last = now
	}
	p.burst++
	return p.last.Sub(now)
}

// RoundTrip returns the smoothed round-trip time through the pool's tunnels, and the time after
// which a reply is overdue. Both are 0 until a tunnel test has passed.
func (p *Pool) RoundTrip() (usual, overdue time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.testRTT.Smoothed(), p.testRTT.Timeout(0)
}

// Doubt makes all pools test their tunnels immediately.
func (t *Tunnels) Doubt() {
	for _, p := range t.allPools() {
		p.Doubt()
	}
}
