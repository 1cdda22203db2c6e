package tunnel

import (
	"slices"
	"sync"
	"time"
)

// Visitors use a published lease until it expires, and a failed test does not prove that a tunnel is
// gone. So a pool gives up as little as possible:
//
//   - Tests that fail during an outage of the router do not count against a Destination's tunnels.
//   - An inbound tunnel that is out of use still receives, and is kept from being idle.
//   - An outbound tunnel that failed its tests still carries messages while there is no other.

const (
	// hopIdleTimeout is how long i2pd 2.59 keeps a transit tunnel that carries nothing.
	hopIdleTimeout = 2 * time.Minute
	// maxExcusedOutage is how long an outage excuses failed tests. Hops soon delete the tunnels after
	// that, and a pool that expects it recovers faster.
	maxExcusedOutage = hopIdleTimeout - 30*time.Second
	// longOutage is the duration from which an outage explains the failed builds. A lossy line causes
	// many shorter ones, which must not renew the budgets.
	longOutage = 15 * time.Second
	// keepAliveInterval is the minimum time between messages through a retired inbound tunnel. The
	// tunnel survives the loss of two of them.
	keepAliveInterval = hopIdleTimeout / 5
)

// An outage is the latest period in which the router as a whole could not reach the network.
type outage struct {
	mu         sync.Mutex
	start, end time.Time // end is zero while the outage lasts
}

// SetOutage reports whether the router as a whole seems unable to reach the network. Failed tests
// then do not count against the tunnels of Destinations. When the outage ends, all pools test their
// tunnels. After a long one they also build missing tunnels without further delay.
func (t *Tunnels) SetOutage(on bool) {
	lasted, ended := t.outage.set(on)
	if !ended {
		return
	}
	for _, p := range t.allPools() {
		if lasted >= longOutage {
			p.mu.Lock()
			p.resetRetriesLocked(suspectAfterFailures) // its own tunnels may be dead, so builds must not rely on them
			p.mu.Unlock()
		}
		p.Doubt()
		p.wake()
	}
}

// set starts or ends an outage. If one ends, set returns its duration.
func (o *outage) set(on bool) (lasted time.Duration, ended bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	ongoing := !o.start.IsZero() && o.end.IsZero()
	switch {
	case on == ongoing:
		return 0, false
	case on:
		o.start, o.end = time.Now(), time.Time{}
		return 0, false
	}
	o.end = time.Now()
	return o.end.Sub(o.start), true
}

// excusedSince reports whether an outage explains the failure of tests that began at start. Nothing
// excuses exploratory tunnels: if the hops have lost all tunnels, only new ones can show that the
// network is reachable.
func (p *Pool) excusedSince(start time.Time) bool {
	o := &p.t.outage
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case p.cfg.Exploratory || o.start.IsZero():
		return false
	case o.end.IsZero():
		return time.Since(o.start) < maxExcusedOutage
	}
	return o.end.After(start)
}

// reliesOnUntestableLocked reports whether the builds of s keep failing through exploratory tunnels
// that may be dead. No test can show that while the pool has no tunnel in the direction of s. Other
// pools fall back on the exploratory one.
func (p *Pool) reliesOnUntestableLocked(s *side) bool {
	return p.cfg.Exploratory && s.failures >= suspectAfterFailures && p.pickLocked(s.inbound, nil) == nil
}

// restartLocked gives up the tunnels that carry the builds of s, so that the exploratory pool begins
// again with startup tunnels. Their hops are not penalized, since nothing is known against them.
func (p *Pool) restartLocked(s *side) {
	for _, path := range p.usableLocked(!s.inbound, testable) {
		path.dead = true
	}
}

// keepPromises sends a message through each retired inbound tunnel whose lease visitors may still
// use, so that its hops do not delete it as idle.
func (p *Pool) keepPromises() {
	for _, pair := range p.dueKeepAlives(time.Now()) {
		_, _ = p.sendTest(pair, func() {}) // on failure, the next one is early enough
	}
}

func (p *Pool) dueKeepAlives(now time.Time) (pairs []pair) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, in := range p.retired {
		published := in.listed || p.supplying
		lasts := in.expires.Sub(now) > keepAliveInterval
		if !published || in.disconnected || !lasts || now.Sub(in.keptAliveAt) < keepAliveInterval {
			continue
		}
		out := p.pickOutboundLocked(func(out *path) bool { return out.end().Router != in.end().Router })
		if out == nil {
			out = p.lastResortLocked(uint64(newNumber()))
		}
		if out != nil {
			in.keptAliveAt = now
			pairs = append(pairs, pair{in, out})
		}
	}
	return pairs
}

// lastResortLocked returns one of the outbound tunnels that have failed their tests since the pool
// last built one, or nil. Different keys select different tunnels, so a sender that gets no reply
// can try them all.
func (p *Pool) lastResortLocked(key uint64) *path {
	p.lastResort = slices.DeleteFunc(p.lastResort, func(path *path) bool {
		return path.disconnected || !time.Now().Before(path.expires)
	})
	if len(p.lastResort) == 0 {
		return nil
	}
	return p.lastResort[key%uint64(len(p.lastResort))]
}
