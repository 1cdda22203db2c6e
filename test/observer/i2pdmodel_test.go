package observer

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// The constants of i2pd 2.58 (Tunnel.h, TunnelPool.h, Destination.h, Profiling.h). Untyped times are
// in seconds.
const (
	leaseLifetime       = 600
	rebuildAge          = 570 // tunnel age at which a replacement is built
	maintenanceInterval = 15  // tunnel maintenance interval; a pool is due for maintenance after 11 to 15 s, which is checked every poolCheckInterval
	poolCheckInterval   = 5
	maxConcurrentBuilds = 3
	tunnelQuantity      = 5
	backupLeases        = 2
	minPublishInterval  = 20

	slowLatency      = 3 * 250 * time.Millisecond
	confirmTimeout   = 1800 * time.Millisecond
	declineTimeout   = 330 * time.Second
	suspicionTimeout = 4400 * time.Second

	// lateClock is the probability that a tunnel is dated a second after its tick, because i2pd reads
	// the clock again for each tunnel. On real i2pd 2.59, 55 of 1,049 pairs of adjacent leases were a
	// second off the 5 s grid.
	lateClock = 0.03
)

// An i2pdSite models one run of an i2pd that hosts a site. It omits floodfill failures and the
// exploratory pool, which is assumed to work.
type i2pdSite struct {
	net      *network
	header   i2p.LeaseSet2
	profiles map[*netsim.Peer]peerProfile
	now      time.Time
	events   []*event // sorted by time

	in, out     []*tunnel    // newest first
	failedPairs [][2]*tunnel // outbound and inbound tunnels whose last test message was lost

	floodfill                 *netsim.Peer
	leaseSet                  *i2p.LeaseSet2
	lastStoreTime             time.Time
	storePending              bool
	publishTimer, verifyTimer *event
	stored                    history
}

// An event is a callback that is scheduled in the model's simulated time.
type event struct {
	at       time.Time
	callback func()
}

func (e *event) cancel() {
	if e != nil {
		e.callback = func() {}
	}
}

type tunnel struct {
	hops                                   []*netsim.Peer // in the order in which messages pass them
	lease                                  i2p.Lease
	latency                                time.Duration
	rebuildRequested, expiring, testFailed bool
}

func (t *tunnel) isSlow() bool { return t.latency > slowLatency }

func establishedTunnels(all []*tunnel) []*tunnel {
	return slices.DeleteFunc(slices.Clone(all), func(t *tunnel) bool { return t.expiring })
}

// A peerProfile counts the outcomes of the tunnel build requests sent to a peer.
type peerProfile struct {
	accepts, rejects, timeouts int
	lastRejectTime             time.Time
}

// i2pdSite models a site on one i2pd, and returns the LeaseSets that it stored.
func (n *network) i2pdSite() history {
	s := &i2pdSite{net: n, header: n.newHeader(), profiles: map[*netsim.Peer]peerProfile{}, floodfill: n.pickPeer(n.floodfills, (*netsim.Peer).Running, epoch)}
	// The tunnel thread notices a new second only when a message wakes it, which happens sooner on
	// a busy router.
	lag := 1 + n.randDuration(time.Second)
	firstTick, poolPhase := epoch.Add(n.randDuration(maintenanceInterval*time.Second)).Truncate(time.Second), n.rng.IntN(maintenanceInterval/poolCheckInterval)
	for i := 0; s.now.Before(n.end); i++ {
		s.advance(firstTick.Add(time.Duration(i)*poolCheckInterval*time.Second + n.randDuration(lag)))
		if i%(maintenanceInterval/poolCheckInterval) == 0 {
			s.renewTunnels(&s.in)
			s.renewTunnels(&s.out)
		}
		if i%(maintenanceInterval/poolCheckInterval) == poolPhase {
			s.buildMissing(&s.out)
			s.buildMissing(&s.in)
			s.testTunnels()
		}
	}
	return s.stored
}

func (s *i2pdSite) schedule(t time.Time, do func()) *event {
	e := &event{t, do}
	i, _ := slices.BinarySearchFunc(s.events, t, func(e *event, t time.Time) int { return e.at.Compare(t) })
	s.events = slices.Insert(s.events, i, e)
	return e
}

func (s *i2pdSite) advance(to time.Time) {
	for len(s.events) > 0 && s.events[0].at.Before(to) {
		e := s.events[0]
		s.now, s.events = e.at, s.events[1:]
		e.callback()
	}
	s.now = to
}

// selectHop draws up to three peers, and returns the first with an acceptable profile, or else the
// last.
func (s *i2pdSite) selectHop(eligible func(*netsim.Peer, time.Time) bool) (p *netsim.Peer) {
	for range 3 {
		p = s.net.pickPeer(s.net.hops, eligible, s.now)
		r := s.profiles[p]
		sinceReject := s.now.Sub(r.lastRejectTime)
		if sinceReject <= declineTimeout {
			continue
		}
		r.lastRejectTime = time.Time{}
		s.profiles[p] = r
		if sinceReject > suspicionTimeout || 4*r.accepts >= r.rejects {
			break
		}
	}
	return p
}

// selectHops returns the hops for a new tunnel. The hop next to the site is a connected peer, and
// the other hops are any known peers.
func (s *i2pdSite) selectHops(side *[]*tunnel) []*netsim.Peer {
	hops := []*netsim.Peer{s.selectHop((*netsim.Peer).Running), s.selectHop((*netsim.Peer).Known), s.selectHop((*netsim.Peer).Known)}
	if side == &s.in {
		slices.Reverse(hops)
	}
	return hops
}

// selectRoute returns the hops of one of the newer tunnels that are not slow. If there is no such
// tunnel, it returns the hops of an exploratory tunnel.
func (s *i2pdSite) selectRoute(side []*tunnel) []*netsim.Peer {
	usable := slices.DeleteFunc(establishedTunnels(side), (*tunnel).isSlow)
	if len(usable) == 0 {
		return []*netsim.Peer{s.selectHop((*netsim.Peer).Running), s.selectHop((*netsim.Peer).Running)}
	}
	return usable[min(s.net.rng.IntN(len(side)/2+1), len(usable)-1)].hops
}

// send models sending a message through an outbound tunnel. The message is addressed to a router if
// toRouter is set, and to a tunnel gateway otherwise.
func (s *i2pdSite) send(hops []*netsim.Peer, toRouter bool) delivery {
	t, last := delivery{net: s.net, at: s.now}, len(hops)-1
	t.forward(false, hops[0]) // from the site to the first hop
	t.forward(false, hops[:last]...)
	t.forward(toRouter, hops[last])
	return t
}

// build sends a tunnel build request. A new inbound tunnel replaces old, unless old is nil.
func (s *i2pdSite) build(side *[]*tunnel, hops []*netsim.Peer, old *tunnel) {
	path := delivery{net: s.net, at: s.now}
	if side == &s.in {
		path = s.send(s.selectRoute(s.out), true)
	} else {
		path.forward(false, s.selectRoute(s.in)...) // the reply
	}
	rejecters := path.requestBuild(hops)
	for _, p := range hops {
		r := s.profiles[p]
		switch {
		case path.lost:
			r.timeouts++
			if r.timeouts > max(2*r.accepts, 3) {
				r.lastRejectTime = s.now
			}
		case slices.Contains(rejecters, p):
			r.rejects, r.lastRejectTime = r.rejects+1, s.now
		default:
			r.accepts, r.lastRejectTime = r.accepts+1, time.Time{}
		}
		s.profiles[p] = r
	}
	if path.lost || len(rejecters) > 0 {
		return
	}
	t := &tunnel{hops: hops, lease: i2p.Lease{Gateway: hops[0].Hash, Tunnel: s.net.rng.Uint32(), End: s.now.Truncate(time.Second).Add(leaseLifetime * time.Second)}}
	if s.net.rng.Float64() < lateClock {
		t.lease.End = t.lease.End.Add(time.Second)
	}
	s.schedule(path.at, func() {
		*side = slices.Insert(*side, s.net.rng.IntN(len(*side)+1), t) // memory addresses break ties
		slices.SortStableFunc(*side, func(a, b *tunnel) int { return newestFirst(a.lease, b.lease) })
		if side == &s.in {
			if old != nil {
				old.expiring = true
			}
			s.updateLeaseSet()
		}
	})
}

// renewTunnels tries once to replace each tunnel that is older than rebuildAge. It uses the same
// peers, unless the tunnel is slow.
func (s *i2pdSite) renewTunnels(side *[]*tunnel) {
	age := func(t *tunnel) int64 { return s.now.Unix() - t.lease.End.Unix() + leaseLifetime }
	*side = slices.DeleteFunc(*side, func(t *tunnel) bool { return age(t) > leaseLifetime+60 })
	for _, t := range *side {
		if !t.expiring && !t.rebuildRequested && age(t) > rebuildAge {
			t.rebuildRequested = true
			if t.isSlow() {
				s.build(side, s.selectHops(side), nil)
			} else {
				s.build(side, t.hops, t)
			}
		}
		t.expiring = t.expiring || age(t) > leaseLifetime
	}
}

// buildMissing requests missing tunnels, regardless of pending builds. If there is no inbound
// tunnel, it first tries the hops of the outbound tunnels in reverse order.
func (s *i2pdSite) buildMissing(side *[]*tunnel) {
	missing := tunnelQuantity - len(establishedTunnels(*side))
	if side == &s.in && missing == tunnelQuantity {
		for _, t := range s.out[:min(len(s.out), tunnelQuantity)] {
			s.build(side, []*netsim.Peer{t.hops[2], t.hops[1], t.hops[0]}, nil)
			missing--
		}
	}
	for range min(missing, maxConcurrentBuilds) {
		s.build(side, s.selectHops(side), nil)
	}
}

// testTunnels evaluates the previous round of tunnel tests and starts the next round.
func (s *i2pdSite) testTunnels() {
	for _, pair := range s.failedPairs {
		s.recordTestFailure(&s.out, pair[0])
		s.recordTestFailure(&s.in, pair[1])
	}
	s.failedPairs = nil
	out, in := establishedTunnels(s.out), establishedTunnels(s.in)
	for _, side := range [][]*tunnel{out, in} {
		s.net.rng.Shuffle(len(side), func(i, j int) { side[i], side[j] = side[j], side[i] })
	}
	for i := range min(len(out), len(in)) {
		pair, path := [2]*tunnel{out[i], in[i]}, s.send(out[i].hops, false)
		if path.forward(false, in[i].hops...); path.lost {
			s.failedPairs = append(s.failedPairs, pair)
			continue
		}
		for _, t := range pair {
			sample := path.at.Sub(s.now) / 2
			if t.latency != 0 {
				sample = (t.latency + sample) / 2
			}
			t.latency, t.testFailed = sample, false
		}
	}
}

// recordTestFailure records a failed tunnel test. After two consecutive failures it removes the
// tunnel, unless it is the only tunnel in its direction.
func (s *i2pdSite) recordTestFailure(side *[]*tunnel, t *tunnel) {
	if t.expiring || !t.testFailed {
		t.testFailed = true
		return
	}
	updates := 1
	if len(*side) > 1 {
		*side, updates = slices.DeleteFunc(*side, func(other *tunnel) bool { return other == t }), 2
	} else {
		s.build(side, s.selectHops(side), nil)
	}
	for ; side == &s.in && updates > 0; updates-- {
		s.updateLeaseSet()
	}
}

// updateLeaseSet creates a new LeaseSet and schedules its publication. The newest slow tunnel is
// omitted, or is listed last if there are few other tunnels.
func (s *i2pdSite) updateLeaseSet() {
	var leases []i2p.Lease
	var slowTunnel *tunnel
	for _, t := range establishedTunnels(s.in) {
		if t.isSlow() && slowTunnel == nil {
			slowTunnel = t
		} else if len(leases) < tunnelQuantity+backupLeases {
			leases = append(leases, t.lease)
		}
	}
	if len(leases) == 0 && slowTunnel == nil {
		return
	}
	published := s.now
	if s.leaseSet != nil && published.Unix() <= s.leaseSet.Published.Unix() {
		published = published.Add(time.Second)
	}
	ls := newLeaseSet(s.header, published, leases)
	if slowTunnel != nil && len(leases) <= (tunnelQuantity+backupLeases)/2 && slowTunnel.lease.End.After(ls.Published) {
		ls.Leases = append(ls.Leases, slowTunnel.lease)
		ls.Expires = slices.MinFunc(ls.Leases, newestFirst).End
	}
	s.leaseSet = ls
	s.schedule(s.now, func() {
		s.verifyTimer.cancel()
		s.publish()
	})
}

// publish stores the current LeaseSet, unless a store is pending or was recent.
func (s *i2pdSite) publish() {
	if s.storePending {
		return
	}
	if s.now.Unix() < s.lastStoreTime.Unix()+minPublishInterval {
		s.publishTimer.cancel()
		s.publishTimer = s.schedule(s.now.Add(minPublishInterval*time.Second), s.publish)
		return
	}
	if !s.floodfill.Running(s.now) {
		s.floodfill = s.net.pickPeer(s.net.floodfills, (*netsim.Peer).Running, s.now)
	}
	s.store(s.floodfill)
}

func (s *i2pdSite) store(floodfill *netsim.Peer) {
	sent, path := s.leaseSet, s.send(s.selectRoute(s.out), true)
	s.storePending, s.lastStoreTime = true, s.now
	if !path.lost {
		s.stored = append(s.stored, sent)
	}
	path.forward(true, floodfill)
	path.forward(false, s.selectRoute(s.in)...)
	rtt := path.at.Sub(s.now)
	if path.lost || rtt > confirmTimeout {
		s.schedule(s.now.Add(confirmTimeout), func() {
			s.storePending, s.floodfill = false, s.net.pickPeer(s.net.floodfills, (*netsim.Peer).Running, s.now)
			s.publish()
		})
		return
	}
	s.schedule(path.at, func() {
		s.storePending = false
		s.verifyTimer = s.schedule(s.now.Add(time.Duration(5+s.net.rng.IntN(3))*time.Second+rtt), func() {
			if s.leaseSet != sent {
				s.publish()
			}
		})
	})
}
