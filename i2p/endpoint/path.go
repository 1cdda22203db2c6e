package endpoint

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

const (
	// leaseMargin is how long before its end a remote's lease is avoided.
	leaseMargin = 10 * time.Second
	// leaseGrace is how long after its end a lease is still tried if there is no other. Hops keep a
	// tunnel for another minute.
	leaseGrace = 45 * time.Second
	// A path is replaced after two round trips without an answer, but not before minPathTimeout.
	minPathTimeout = 2 * time.Second
	// exchangeGap is longer than the intervals of retransmissions and keep-alives. Data after a longer
	// pause starts a new exchange: the last message of the previous one needed no answer.
	exchangeGap = 16 * time.Second
	// followAfter is how many messages in a row must arrive by another router before we send by it.
	followAfter = 20
	maxRoutes   = 8
)

// A path is how messages get to a remote.
type path struct {
	link *Link
	// flow selects the router's outbound tunnel. It is random, so it reveals nothing of the remote.
	flow  uint64
	lease i2p.Lease

	waitingSince time.Time // first unanswered data, zero if there is none
	changedAt    time.Time
	failed       bool // see Endpoint.Reroute
	elsewhere    int  // messages in a row that arrived by another router
}

// heard records a message that arrived by l. Both directions use the same router, as they would with
// a single one.
func (p *path) heard(l *Link) {
	p.waitingSince = time.Time{}
	if l == p.link {
		p.elsewhere = 0
	} else if p.elsewhere++; p.link == nil || p.elsewhere > followAfter && rank(l) == 0 {
		p.link, p.elsewhere = l, 0
	}
}

// Reroute has the next message to a remote take another path, because the current one loses too much.
// It does nothing within three round trips of the last change, whose effect is not known yet.
func (e *Endpoint) Reroute(remote i2p.Hash) {
	if p := e.peer(remote); p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.path.failed = time.Since(p.path.changedAt) > p.timeout(minPathTimeout, 3)
	}
}

// ExpectSilence indicates that the remote need not answer the last message. Its silence then neither
// replaces a working path nor starts a lookup.
func (e *Endpoint) ExpectSilence(remote i2p.Hash) {
	if p := e.peer(remote); p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.path.waitingSince, p.silentSince = time.Time{}, time.Time{}
	}
}

// pathFailedLocked records that data is sent, and reports whether it should take another path.
func (p *Peer) pathFailedLocked(now time.Time) bool {
	if p.path.waitingSince.IsZero() || now.Sub(p.sentAt) > exchangeGap {
		p.path.waitingSince = now
	}
	waited := now.Sub(p.path.waitingSince)
	return p.path.failed || waited >= minPathTimeout && waited >= p.timeout(0, 2)
}

// chooseLocked makes sure that the path has a router and a lease. It keeps both while they work; with
// reroute it changes them and the outbound tunnel, since any of the three may be dead.
func (p *Peer) chooseLocked(now time.Time, reroute bool) error {
	way := &p.path
	if reroute {
		way.waitingSince, way.changedAt, way.failed = now, now, false
	}
	if reroute || way.flow == 0 {
		way.flow = rand.Uint64()
	}
	if lost := way.link == nil || way.link.closed.Load(); lost || reroute || rank(way.link) > 0 {
		others := p.endpoint.others(way.link)
		switch {
		case len(others) > 0 && (lost || rank(others[0]) < rank(way.link) || reroute && rank(others[0]) == rank(way.link)):
			way.link, way.waitingSince, way.changedAt = others[0], now, now
		case lost:
			return ErrNoRouter
		}
	}
	ls := p.session.LeaseSet()
	if ls == nil {
		return ErrUnknown
	}
	for _, margin := range [...]time.Duration{leaseMargin, -leaseGrace} {
		if lease, ok := chooseLease(ls.Leases, way.lease, now.Add(margin), reroute); ok {
			way.lease = lease
			return nil
		}
	}
	return ErrUnknown
}

// chooseLease returns a lease that ends after until: current, or with change any other if there is one.
func chooseLease(leases []i2p.Lease, current i2p.Lease, until time.Time, change bool) (chosen i2p.Lease, ok bool) {
	if i := slices.IndexFunc(leases, current.SameTunnel); i >= 0 && leases[i].End.After(until) {
		if chosen, ok = leases[i], true; !change {
			return chosen, true
		}
	}
	for _, i := range rand.Perm(len(leases)) {
		if leases[i].End.After(until) && !leases[i].SameTunnel(current) {
			return leases[i], true
		}
	}
	return chosen, ok
}

// leasesEnd returns when the remote's last known lease ends, zero if there is none.
func (p *Peer) leasesEnd() (end time.Time) {
	if ls := p.session.LeaseSet(); ls != nil {
		for _, lease := range ls.Leases {
			end = later(end, lease.End)
		}
	}
	return end
}

// passLocked gives an encrypted message to the path's router, or to another if that has no tunnel.
func (p *Peer) passLocked(garlic []byte) error {
	err := p.path.pass(p.path.link, garlic)
	if err == nil {
		return nil
	}
	for _, other := range p.endpoint.others(p.path.link) {
		if p.path.pass(other, garlic) == nil {
			p.path.link = other
			return nil
		}
	}
	return routerError{err}
}

func (p *path) pass(l *Link, garlic []byte) error {
	err := l.router.Send(p.lease, p.flow, garlic)
	if err == nil {
		l.traffic.sent(len(garlic))
	}
	return err
}

// A routerError is why no router accepted a message.
type routerError struct{ error }

func (e routerError) Unwrap() error { return e.error }

// A route is a router that a remote's traffic has used recently, and the inbound tunnel if known.
type route struct {
	link   *Link
	tunnel uint32
	at     time.Time
}

func (p *Peer) usedLocked(l *Link, tunnel uint32, now time.Time) {
	oldest := 0
	for i, r := range p.routes {
		if r.link == l && r.tunnel == tunnel {
			p.routes[i].at = now
			return
		}
		if r.at.Before(p.routes[oldest].at) {
			oldest = i
		}
	}
	if len(p.routes) < maxRoutes {
		p.routes = append(p.routes, route{l, tunnel, now})
	} else {
		p.routes[oldest] = route{l, tunnel, now}
	}
}

// uses reports whether the remote's latest traffic took a matching route. A remote without any, as
// after a restart, may use all.
func (p *Peer) uses(match func(route) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	since := p.heardAt.Add(-p.timeout(time.Second, 1))
	return len(p.routes) == 0 || slices.ContainsFunc(p.routes, func(r route) bool { return r.at.After(since) && match(r) })
}
