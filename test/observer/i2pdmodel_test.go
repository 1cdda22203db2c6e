package observer

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/testkit/netsim"
)

// The constants of i2pd 2.58 (Tunnel.h, TunnelPool.h, Destination.h, Profiling.h). Untyped times are
// in seconds.
const (
	leaseLifetime       = 600
	rebuildAge          = 570 // tunnel age at which a replacement is built
	tick                = 15  // tunnel maintenance interval; a pool is due after 11 to 15 s, which is checked every poolTick
	poolTick            = 5
	maxConcurrentBuilds = 3
	quantity            = 5
	backups             = 2
	minPublishInterval  = 20

	slowLatency      = 3 * 250 * time.Millisecond
	confirmTimeout   = 1800 * time.Millisecond
	declineTimeout   = 330 * time.Second
	suspicionTimeout = 4400 * time.Second
)

// An i2pdSite models one run of an i2pd that hosts a site. It omits floodfill failures and the
// exploratory pool, which is assumed to work.
type i2pdSite struct {
	net      *network
	header   i2p.LeaseSet2
	profiles map[*netsim.Peer]profile
	now      time.Time
	events   []*event // sorted by time

	in, out []*tunnel    // newest first
	failed  [][2]*tunnel // pairs whose last test was lost

	floodfill     *netsim.Peer
	current       *i2p.LeaseSet2
	submitted     time.Time
	confirming    bool
	delay, verify *event
	stored        history
}

type event struct {
	at time.Time
	do func()
}

func (e *event) cancel() {
	if e != nil {
		e.do = func() {}
	}
}

type tunnel struct {
	hops                          []*netsim.Peer // in the order in which messages pass them
	lease                         i2p.Lease
	latency                       time.Duration
	rebuilt, expiring, testFailed bool
}

func (t *tunnel) slow() bool { return t.latency > slowLatency }

func established(all []*tunnel) []*tunnel {
	return slices.DeleteFunc(slices.Clone(all), func(t *tunnel) bool { return t.expiring })
}

type profile struct {
	agreed, declined, silent int
	lastDeclined             time.Time
}

func (n *network) i2pdSite() (stored history) {
	header, profiles, restart := n.newHeader(), map[*netsim.Peer]profile{}, n.restartTime()
	floodfill := n.pick(n.floodfills, (*netsim.Peer).Running, epoch)
	// The tunnel thread notices a new second only when a message wakes it, which happens sooner on
	// a busy router.
	lag := 1 + n.within(time.Second)
	for _, run := range [][2]time.Time{{epoch, restart}, {restart.Add(downtime), n.end}} {
		s := &i2pdSite{net: n, header: header, profiles: profiles, floodfill: floodfill}
		first, turn := run[0].Add(n.within(tick*time.Second)).Truncate(time.Second), n.rng.IntN(tick/poolTick)
		for i := 0; s.now.Before(run[1]); i++ {
			s.advance(first.Add(time.Duration(i)*poolTick*time.Second + n.within(lag)))
			if i%(tick/poolTick) == 0 {
				s.renew(&s.in)
				s.renew(&s.out)
			}
			if i%(tick/poolTick) == turn {
				s.fill(&s.out)
				s.fill(&s.in)
				s.test()
			}
		}
		stored = append(stored, s.stored...)
	}
	return stored
}

func (s *i2pdSite) at(t time.Time, do func()) *event {
	e := &event{t, do}
	i, _ := slices.BinarySearchFunc(s.events, t, func(e *event, t time.Time) int { return e.at.Compare(t) })
	s.events = slices.Insert(s.events, i, e)
	return e
}

func (s *i2pdSite) advance(to time.Time) {
	for len(s.events) > 0 && s.events[0].at.Before(to) {
		e := s.events[0]
		s.now, s.events = e.at, s.events[1:]
		e.do()
	}
	s.now = to
}

// hop draws up to three peers to find one without a bad profile.
func (s *i2pdSite) hop(eligible func(*netsim.Peer, time.Time) bool) (p *netsim.Peer) {
	for range 3 {
		p = s.net.pick(s.net.hops, eligible, s.now)
		r := s.profiles[p]
		since := s.now.Sub(r.lastDeclined)
		if since <= declineTimeout {
			continue
		}
		r.lastDeclined = time.Time{}
		if s.profiles[p] = r; since > suspicionTimeout || 4*r.agreed >= r.declined {
			break
		}
	}
	return p
}

// choose returns hops for a new tunnel. The neighbour is a connected peer, and the others are any
// known peers.
func (s *i2pdSite) choose(side *[]*tunnel) []*netsim.Peer {
	hops := []*netsim.Peer{s.hop((*netsim.Peer).Running), s.hop((*netsim.Peer).Known), s.hop((*netsim.Peer).Known)}
	if side == &s.in {
		slices.Reverse(hops)
	}
	return hops
}

// route returns the hops of one of the newer tunnels that are not slow, or of an exploratory one.
func (s *i2pdSite) route(side []*tunnel) []*netsim.Peer {
	usable := slices.DeleteFunc(established(side), (*tunnel).slow)
	if len(usable) == 0 {
		return []*netsim.Peer{s.hop((*netsim.Peer).Running), s.hop((*netsim.Peer).Running)}
	}
	return usable[min(s.net.rng.IntN(len(side)/2+1), len(usable)-1)].hops
}

// send starts a trip through an outbound tunnel, addressed to a router if toRouter is set, and to a
// tunnel gateway otherwise.
func (s *i2pdSite) send(hops []*netsim.Peer, toRouter bool) trip {
	t, last := trip{net: s.net, at: s.now}, len(hops)-1
	t.pass(false, hops[0]) // from the site to the first hop
	t.pass(false, hops[:last]...)
	t.pass(toRouter, hops[last])
	return t
}

// build requests a tunnel. An inbound tunnel replaces old, unless old is nil.
func (s *i2pdSite) build(side *[]*tunnel, hops []*netsim.Peer, old *tunnel) {
	path := trip{net: s.net, at: s.now}
	if side == &s.in {
		path = s.send(s.route(s.out), true)
	} else {
		path.pass(false, s.route(s.in)...) // the reply
	}
	refusing := path.request(hops)
	for _, p := range hops {
		r := s.profiles[p]
		switch {
		case path.lost:
			if r.silent++; r.silent > max(2*r.agreed, 3) {
				r.lastDeclined = s.now
			}
		case slices.Contains(refusing, p):
			r.declined, r.lastDeclined = r.declined+1, s.now
		default:
			r.agreed, r.lastDeclined = r.agreed+1, time.Time{}
		}
		s.profiles[p] = r
	}
	if path.lost || len(refusing) > 0 {
		return
	}
	t := &tunnel{hops: hops, lease: i2p.Lease{Gateway: hops[0].Hash, Tunnel: s.net.rng.Uint32(), End: s.now.Truncate(time.Second).Add(leaseLifetime * time.Second)}}
	s.at(path.at, func() {
		*side = slices.Insert(*side, s.net.rng.IntN(len(*side)+1), t) // memory addresses break ties
		slices.SortStableFunc(*side, func(a, b *tunnel) int { return newestFirst(a.lease, b.lease) })
		if side == &s.in {
			if old != nil {
				old.expiring = true
			}
			s.update()
		}
	})
}

// renew tries once to replace each old tunnel. It uses the same peers, unless the tunnel is slow.
func (s *i2pdSite) renew(side *[]*tunnel) {
	age := func(t *tunnel) int64 { return s.now.Unix() - t.lease.End.Unix() + leaseLifetime }
	*side = slices.DeleteFunc(*side, func(t *tunnel) bool { return age(t) > leaseLifetime+60 })
	for _, t := range *side {
		if !t.expiring && !t.rebuilt && age(t) > rebuildAge {
			if t.rebuilt = true; t.slow() {
				s.build(side, s.choose(side), nil)
			} else {
				s.build(side, t.hops, t)
			}
		}
		t.expiring = t.expiring || age(t) > leaseLifetime
	}
}

// fill requests missing tunnels, regardless of pending builds. With no inbound tunnel at all it
// first tries the outbound ones in reverse.
func (s *i2pdSite) fill(side *[]*tunnel) {
	missing := quantity - len(established(*side))
	if side == &s.in && missing == quantity {
		for _, t := range s.out[:min(len(s.out), quantity)] {
			s.build(side, []*netsim.Peer{t.hops[2], t.hops[1], t.hops[0]}, nil)
			missing--
		}
	}
	for range min(missing, maxConcurrentBuilds) {
		s.build(side, s.choose(side), nil)
	}
}

// test evaluates the previous round of tests and starts the next.
func (s *i2pdSite) test() {
	for _, pair := range s.failed {
		s.blame(&s.out, pair[0])
		s.blame(&s.in, pair[1])
	}
	s.failed = nil
	out, in := established(s.out), established(s.in)
	for _, side := range [][]*tunnel{out, in} {
		s.net.rng.Shuffle(len(side), func(i, j int) { side[i], side[j] = side[j], side[i] })
	}
	for i := range min(len(out), len(in)) {
		pair, path := [2]*tunnel{out[i], in[i]}, s.send(out[i].hops, false)
		if path.pass(false, in[i].hops...); path.lost {
			s.failed = append(s.failed, pair)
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

// blame records a failed test, and drops the tunnel at the second failure in a row, unless it is
// the last one.
func (s *i2pdSite) blame(side *[]*tunnel, t *tunnel) {
	if t.expiring || !t.testFailed {
		t.testFailed = true
		return
	}
	updates := 1
	if len(*side) > 1 {
		*side, updates = slices.DeleteFunc(*side, func(other *tunnel) bool { return other == t }), 2
	} else {
		s.build(side, s.choose(side), nil)
	}
	for ; side == &s.in && updates > 0; updates-- {
		s.update()
	}
}

// update signs a LeaseSet. The newest slow tunnel is omitted, or is listed last if there are few
// other tunnels.
func (s *i2pdSite) update() {
	var leases []i2p.Lease
	var slow *tunnel
	for _, t := range established(s.in) {
		if t.slow() && slow == nil {
			slow = t
		} else if len(leases) < quantity+backups {
			leases = append(leases, t.lease)
		}
	}
	if len(leases) == 0 && slow == nil {
		return
	}
	published := s.now
	if s.current != nil && published.Unix() <= s.current.Published.Unix() {
		published = published.Add(time.Second)
	}
	ls := newLeaseSet(s.header, published, leases)
	if slow != nil && len(leases) <= (quantity+backups)/2 && slow.lease.End.After(ls.Published) {
		ls.Leases = append(ls.Leases, slow.lease)
		ls.Expires = slices.MinFunc(ls.Leases, newestFirst).End
	}
	s.current = ls
	s.at(s.now, func() {
		s.verify.cancel()
		s.publish()
	})
}

// publish stores the current LeaseSet, unless a store is pending or was recent.
func (s *i2pdSite) publish() {
	if s.confirming {
		return
	}
	if s.now.Unix() < s.submitted.Unix()+minPublishInterval {
		s.delay.cancel()
		s.delay = s.at(s.now.Add(minPublishInterval*time.Second), s.publish)
		return
	}
	if !s.floodfill.Running(s.now) {
		s.floodfill = s.net.pick(s.net.floodfills, (*netsim.Peer).Running, s.now)
	}
	s.store(s.floodfill)
}

func (s *i2pdSite) store(floodfill *netsim.Peer) {
	sent, path := s.current, s.send(s.route(s.out), true)
	s.confirming, s.submitted = true, s.now
	if !path.lost {
		s.stored = append(s.stored, sent)
	}
	path.pass(true, floodfill)
	path.pass(false, s.route(s.in)...)
	rtt := path.at.Sub(s.now)
	if path.lost || rtt > confirmTimeout {
		s.at(s.now.Add(confirmTimeout), func() {
			s.confirming, s.floodfill = false, s.net.pick(s.net.floodfills, (*netsim.Peer).Running, s.now)
			s.publish()
		})
		return
	}
	s.at(path.at, func() {
		s.confirming = false
		s.verify = s.at(s.now.Add(time.Duration(5+s.net.rng.IntN(3))*time.Second+rtt), func() {
			if s.current != sent {
				s.publish()
			}
		})
	})
}
