package netem

import (
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"time"
)

const (
	// LateAfter is the forwarding delay above which a packet counts as late.
	LateAfter = 20 * time.Millisecond

	// tick is the forwarder's resolution. Waking once per tick costs far less than waking per packet,
	// and lets the receivers handle packets in batches too.
	tick = 4 * time.Millisecond
	// maxQueueDelay is the size of a link's queue. Packets that would wait longer are dropped.
	maxQueueDelay = 300 * time.Millisecond
	// handshakeTime is how long a new TCP connection's packets take no detour. Routers give up a handshake
	// after a few seconds.
	handshakeTime = 500 * time.Millisecond
	// jitter is the fraction by which a delay varies.
	jitter = 0.05
	mtu    = 1500
)

// A Link connects a host to the core of the network, or two hosts directly. The values apply to each
// direction.
type Link struct {
	Delay time.Duration
	Rate  int     // bytes per second
	Loss  float64 // fraction of packets
}

// A Detour holds the packets between a distant host and one of its peers, in addition to their links.
// It stands for delays that arise beyond that peer. It returns when a packet of the given size continues,
// and should keep the order of each direction.
type Detour func(peer netip.Addr, inbound bool, now time.Duration, size int) time.Duration

// Stats counts delivered packets. Late packets indicate that the machine, not the links, limited
// the speed.
type Stats struct{ Packets, Late int64 }

// LateSince returns the fraction of packets that were late since an earlier reading.
func (s Stats) LateSince(earlier Stats) float64 {
	return float64(s.Late-earlier.Late) / float64(max(1, s.Packets-earlier.Packets))
}

// A port is a host as the scheduler sees it. Times are offsets from the start of the network.
type port struct {
	addr        netip.Addr
	link        Link
	detour      Detour // nil unless the host is distant
	deliver     func([]byte)
	cut         atomic.Bool
	uplinkCut   atomic.Bool  // like cut, but spares direct links
	lossPercent atomic.Int32 // of all packets from and to the host, in addition to the links' loss
	directBytes atomic.Int64 // received over direct links

	paths            map[*port]*path
	upBusy, downBusy time.Duration // when the link's queues will be empty
}

// A path leads from one port to another.
type path struct {
	direct       *Link // replaces the links of both ports, if set
	cut          bool
	lastArrival  time.Duration
	handshakeEnd time.Duration // of the latest TCP connection
}

func (p *port) pathTo(to *port) *path {
	found := p.paths[to]
	if found == nil {
		found = new(path)
		p.paths[to] = found
	}
	return found
}

type packet struct {
	to       *port
	due      time.Duration
	received bool // whether the packet has passed through the receiver's link
	size     int
	data     [mtu]byte
}

// A scheduler holds packets in a timing wheel until they are due. It allocates nothing in steady state.
type scheduler struct {
	random *rand.Rand
	wheel  [1 << 15][]*packet // covers two minutes
	next   int                // the first tick that has not been processed
	free   []*packet
	stats  Stats
}

// newPacket returns a packet to pass to send or release.
func (s *scheduler) newPacket() *packet {
	if len(s.free) == 0 {
		return new(packet)
	}
	p := s.free[len(s.free)-1]
	s.free = s.free[:len(s.free)-1]
	return p
}

func (s *scheduler) release(p *packet) { s.free = append(s.free, p) }

// send passes a packet through the sender's link and delays it.
func (s *scheduler) send(p *packet, from, to *port, now time.Duration) {
	path, link := from.pathTo(to), from.link
	link.Delay += to.link.Delay
	if path.direct != nil {
		link = *path.direct
		to.directBytes.Add(int64(p.size))
	}
	p.to, p.due, p.received = to, now, path.direct != nil
	noUplink := path.direct == nil && (from.uplinkCut.Load() || to.uplinkCut.Load())
	cut := from.cut.Load() || path.cut || noUplink
	if cut || s.loses(from) || s.loses(to) || !s.transmit(p, link, &from.upBusy) {
		s.release(p)
		return
	}
	p.due += time.Duration(float64(link.Delay) * (1 + jitter*(2*s.random.Float64()-1)))
	if isSYN(p.data[:p.size]) {
		path.handshakeEnd = now + handshakeTime
	}
	if now >= path.handshakeEnd {
		p.due += detourDelay(from, to, now, p.size)
	}
	p.due = max(p.due, path.lastArrival) // jitter does not reorder
	path.lastArrival = p.due
	s.insert(p)
}

// isSYN reports whether an IPv4 packet without options opens or accepts a TCP connection.
func isSYN(ip []byte) bool {
	const protocolAt, tcp, flagsAt, syn = 9, 6, 33, 2
	return len(ip) > flagsAt && ip[protocolAt] == tcp && ip[flagsAt]&syn != 0
}

// detourDelay returns how long the detours of its sender and its receiver hold a packet.
func detourDelay(from, to *port, now time.Duration, size int) (delay time.Duration) {
	if from.detour != nil {
		delay += from.detour(to.addr, false, now, size) - now
	}
	if to.detour != nil {
		delay += to.detour(from.addr, true, now, size) - now
	}
	return delay
}

// loses reports whether a host's added loss drops a packet.
func (s *scheduler) loses(p *port) bool {
	percent := p.lossPercent.Load()
	return percent > 0 && s.random.Int32N(100) < percent
}

// transmit adds a link's queueing and transmission time to p.due. It reports false if the link drops p.
func (s *scheduler) transmit(p *packet, link Link, busy *time.Duration) bool {
	if *busy-p.due > maxQueueDelay || s.random.Float64() < link.Loss {
		return false
	}
	*busy = max(*busy, p.due) + time.Duration(p.size)*time.Second/time.Duration(link.Rate)
	p.due = *busy
	return true
}

// insert puts a packet into the slot of its tick, or into the nearest slot that the wheel covers.
func (s *scheduler) insert(p *packet) {
	at := min(max(int(p.due/tick), s.next), s.next+len(s.wheel)-1)
	slot := &s.wheel[at%len(s.wheel)]
	*slot = append(*slot, p)
}

// advance delivers the packets that are due in the current tick or earlier.
func (s *scheduler) advance(now time.Duration) {
	for ; s.next <= int(now/tick); s.next++ {
		slot := &s.wheel[s.next%len(s.wheel)]
		for i := 0; i < len(*slot); i++ { // arrive may append
			s.arrive((*slot)[i], now)
		}
		*slot = (*slot)[:0]
	}
}

func (s *scheduler) arrive(p *packet, now time.Duration) {
	switch {
	case p.to.cut.Load():
	case p.received:
		s.stats.Packets++
		if now-p.due > LateAfter {
			s.stats.Late++
		}
		p.to.deliver(p.data[:p.size])
	case s.transmit(p, p.to.link, &p.to.downBusy):
		p.received = true
		s.insert(p)
		return
	}
	s.release(p)
}
