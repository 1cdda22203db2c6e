package endpoint

import (
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/protocol/capacity"
)

// A LimitedRouter is a Router that knows its bandwidth. The Endpoint stays within it, so that messages
// wait in their streams, which take turns, and not in the router's queue.
type LimitedRouter interface {
	Router
	// Capacity returns the bytes per second that the Destination may send and can receive now, or
	// zeros if that is unknown. It must not block.
	Capacity() (send, receive int)
}

const (
	// usable is the fraction of a router's capacity that is scheduled. The rest is for building and
	// testing tunnels.
	usable = 0.96
	// assumedCapacity weights a router that reports none. It is the default limit.
	assumedCapacity  = 256 << 10
	capacityInterval = 250 * time.Millisecond
	// turnSlack is how early or late a turn may be used, so that fast routers get batches.
	turnSlack = 10 * time.Millisecond
	// Bursts skip their turn while the router's backlog is below maxBurstBacklog. Beyond maxBacklog,
	// which only datagrams reach, messages are refused: they would expire on the way.
	maxBurstBacklog = 250 * time.Millisecond
	maxBacklog      = 4 * time.Second
	// refusalDelay is how long streams wait after all routers have refused a message.
	refusalDelay = 100 * time.Millisecond
	// transferTimeout is how long after its last turn a remote counts as having a transfer.
	transferTimeout = 2 * time.Second
	// fullLoad is the fraction of a capacity from which it counts as the bottleneck.
	fullLoad = 0.8
)

// turnCost is the cost of a full stream packet.
var turnCost = capacity.Cost(1930)

// A load is the use of one router. No other lock of the Endpoint is taken while mu is held.
type load struct {
	router LimitedRouter // nil if the router reports no capacity

	mu            sync.Mutex
	send, receive float64 // capacity in bytes per second, 0 if unknown
	askedAt       time.Time
	out, in       capacity.Meter
	expected      capacity.Meter // from remotes that have just moved here
	busyUntil     time.Time      // when the router will have sent what it was given
	nextTurn      time.Time      // the same, with the turns that were promised
	transfers     map[*Peer]time.Time
}

func (l *load) lock(now time.Time) {
	l.mu.Lock()
	if now.Sub(l.askedAt) < capacityInterval {
		return
	}
	l.askedAt = now
	maps.DeleteFunc(l.transfers, func(_ *Peer, at time.Time) bool { return now.Sub(at) > transferTimeout })
	if l.router != nil {
		send, receive := l.router.Capacity()
		l.send, l.receive = usable*float64(send), float64(receive)
	}
}

func (l *load) durationLocked(cost int) time.Duration {
	if l.send <= 0 {
		return 0
	}
	// The bound keeps a faulty router from making a stream wait for long.
	return time.Duration(float64(cost) / max(l.send, float64(turnCost)) * float64(time.Second))
}

func (l *load) capacityLocked() float64 {
	if l.send <= 0 {
		return assumedCapacity
	}
	return l.send
}

// sent counts a message, of whose cost prepaid was covered by a turn.
func (l *load) sent(now time.Time, size, prepaid int) {
	l.lock(now)
	defer l.mu.Unlock()
	cost := capacity.Cost(size)
	l.out.Add(now, float64(cost))
	l.busyUntil = later(l.busyUntil, now).Add(l.durationLocked(cost))
	l.nextTurn = later(l.nextTurn, now.Add(-turnSlack)).Add(l.durationLocked(cost - prepaid))
}

func (l *load) received(now time.Time, size int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.in.Add(now, float64(capacity.Cost(size)))
}

func (l *load) backlog(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.busyUntil.Sub(now)
}

// reserve returns the time of the next free turn. A remote has one at a time, which makes it round robin.
func (l *load) reserve(p *Peer, now time.Time) time.Time {
	l.lock(now)
	defer l.mu.Unlock()
	at := later(l.nextTurn, now.Add(-turnSlack))
	l.nextTurn, l.transfers[p] = at.Add(l.durationLocked(turnCost)), at
	return at
}

// An offer is what a router has for remotes, in bytes per second.
type offer struct {
	transfers int
	capacity  float64
	each      float64 // for each current transfer, at equal shares
	another   float64 // for one more
}

func (l *load) offer(now time.Time) offer {
	l.lock(now)
	defer l.mu.Unlock()
	all, n := l.capacityLocked(), float64(len(l.transfers))
	return offer{len(l.transfers), all, all / max(n, 1), max(all-l.out.Rate(now)-l.expected.Rate(now), all/(n+1))}
}

// moveTo counts a transfer for another router immediately, so that others do not all follow it there.
func (l *load) moveTo(to *load, p *Peer, rate float64, now time.Time) {
	l.mu.Lock()
	delete(l.transfers, p)
	l.mu.Unlock()
	to.mu.Lock()
	defer to.mu.Unlock()
	to.transfers[p] = now
	to.expected.Add(now, rate*capacity.MeterSeconds)
}

// used returns the fractions of the capacities that are in use, zeros if those are unknown.
func (l *load) used(now time.Time) (in, out float64) {
	l.lock(now)
	defer l.mu.Unlock()
	if l.send <= 0 || l.receive <= 0 {
		return 0, 0
	}
	return min(l.in.Rate(now)/l.receive, 1), min(l.out.Rate(now)/l.send, 1)
}

// Admit returns 0 if a stream may send a packet to a remote now, and otherwise the time until the remote's
// turn at its router. A burst, the beginning of a response, goes first. See streaming.MeteredLink.
func (e *Endpoint) Admit(remote i2p.Hash, burst bool) time.Duration {
	p := e.peer(remote)
	if p == nil {
		return 0
	}
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	way, l := &p.path, p.path.link
	if now.Before(way.refusedUntil) {
		return way.refusedUntil.Sub(now)
	}
	if l == nil || l.closed.Load() {
		return 0
	}
	if burst && (way.turnBy != l || way.turn.After(now)) && l.load.backlog(now) < maxBurstBacklog {
		return 0
	}
	if way.turnBy != l {
		way.turn, way.turnBy = l.load.reserve(p, now), l
	}
	if wait := way.turn.Sub(now); wait > turnSlack {
		way.waited += min(wait, time.Second)
		return min(wait, time.Second) // the router may be replaced meanwhile
	}
	way.turnBy, way.prepaid = nil, turnCost
	return 0
}

// draw returns one of the best-ranked routers other than except, at random by free capacity. It
// returns nil if there is none.
func (e *Endpoint) draw(except *Link, now time.Time) (chosen *Link) {
	best, sum := 0, 0.0
	for _, l := range *e.links.Load() {
		r := rank(l)
		if l == except || chosen != nil && r > best {
			continue
		}
		if chosen == nil || r < best {
			best, sum = r, 0
		}
		free := l.load.offer(now).another
		if sum += free; rand.Float64()*sum <= free {
			chosen = l
		}
	}
	return chosen
}

// firstRouter returns the router for a remote whose message arrived through l. It prefers l while
// that has room: a remote that depends on one router is affected by fewer failures.
func (e *Endpoint) firstRouter(l *Link, now time.Time) *Link {
	other := e.draw(nil, now)
	if _, used := l.load.used(now); other == nil || used < 0.5 && 2*l.load.offer(now).another > other.load.offer(now).another {
		return l
	}
	return other
}

// rebalanceLocked moves a transfer that its router limits to one that offers clearly more, or is unused.
func (p *Peer) rebalanceLocked(r Round, now time.Time) bool {
	from := p.path.link
	var best *Link
	here := from.load.offer(now)
	rate := max(here.each, r.Rate)
	most := rate
	for _, l := range p.endpoint.others(from) {
		o := l.load.offer(now)
		if o.another > most && rank(l) == 0 && (o.another > minGain*rate || o.transfers == 0 && here.transfers > 1) {
			best, most = l, o.another
		}
	}
	if best == nil {
		return false
	}
	from.load.moveTo(&best.load, p, most, now)
	p.path.link, p.path.changedAt = best, now
	return true
}
