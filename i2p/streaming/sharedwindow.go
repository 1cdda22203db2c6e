package streaming

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/beat"
	"github.com/onelease/onelease/internal/lib/rtt"
	"github.com/onelease/onelease/internal/protocol/capacity"
)

// A windowState is the state of a sharedWindow:
//
//	unlimited --most peers are slow-> suspected --they get slower, or a drain helps--> limited
//	  ^  ^                                |                                               |
//	  |  '--that ends, no stream waits, --'                                               |
//	  |     or a drain changes nothing                                                    |
//	  '------------------- no stream has waited for releaseDelay -------------------------'
//
// The window already applies while it is suspected, but no stream is refused. While the line is known to
// be congested, each of the two steps takes only one slow period.
type windowState uint8

const (
	unlimited windowState = iota
	suspected
	limited
)

const (
	// A period lasts at least minPeriod, and until periodPeers peers have acked.
	minPeriod   = 500 * time.Millisecond
	periodPeers = 4
	// A queue is suspected after suspectPeriods periods with a delay of at least suspectDelay.
	suspectPeriods = 2
	futilePeriods  = 4 // see costsThroughput
	suspectDelay   = 750 * time.Millisecond
	// On a congested line one period suffices, unless its delay exceeds maxEarlyDelay, as after a pause.
	maxEarlyDelay = 2500 * time.Millisecond
	// targetDelay is the queue that keeps the bottleneck busy.
	targetDelay     = 500 * time.Millisecond
	minSharedWindow = 8 // packets
	// probeGrowth is the least growth in a period without a queue. It makes up for the part of the
	// window that is held by peers that never ack.
	probeGrowth  = 1.05
	releaseDelay = 10 * time.Second
	// The base is remembered for at least basePeriod, and at most twice as long.
	basePeriod = time.Minute

	// At each multiple of remeasureInterval on the line's clock, the window is a third for drainTime, and
	// the packets sent after drainLead give the new base. All Stacks on a line thus drain it together.
	remeasureInterval = 30 * time.Second
	drainTime         = 3 * time.Second
	drainLead         = 1500 * time.Millisecond
	// maxBaseRise and maxTotalRise keep Stacks that share a queue from outbidding each other.
	maxBaseRise  = 100 * time.Millisecond
	maxTotalRise = suspectDelay
)

// A lineLink is a Link that knows the line which all packets of the Destination pass.
type lineLink interface {
	// Line returns the clock of the machine that has the line, or the zero time. It also reports whether
	// that machine has seen a queue on its own connections, whose timing no peer can forge.
	Line() (clock time.Time, congested bool)
}

// lineOf is like lineLink.Line for any Link. It substitutes a random time for a missing clock, because
// peers can time the drains, and the local clock would let them recognize the machine.
func lineOf(link Link) (clock time.Time, congested bool) {
	if l, ok := link.(lineLink); ok {
		clock, congested = l.Line()
	}
	if clock.IsZero() {
		clock = time.Unix(0, 0).Add(rand.N(remeasureInterval))
	}
	return clock, congested
}

// A sharedWindow limits the packets in flight to all peers together, while a queue delays most.
// DESIGN.md explains it under "Crowds".
type sharedWindow struct {
	state               windowState
	packets             float64       // the limit, unless the state is unlimited
	suspectedAt         time.Duration // when the last suspicion began
	waitedAt            time.Duration // when a stream last had to wait
	refusedAt           time.Duration // when a stream was last refused
	fullAt              time.Duration // when streams last waited behind a queue
	slowPeriods, futile int           // consecutive periods

	base          time.Duration // the mean round trip without a queue
	maxBase       time.Duration // the limit of base while the window is limited
	median        time.Duration // the median round trip of the last period
	queueDelay    time.Duration // of the last period; see samples.queueDelay
	previousDelay time.Duration // queueDelay of the period before
	firstDelay    time.Duration // queueDelay when the suspicion began
	recentBase    rtt.WindowedMin
	acked         capacity.Meter // packets
	peakRate      float64        // of acked, since the base was measured

	period     samples
	periodFrom time.Duration
	peers      []i2p.Hash // of the period, up to periodPeers

	drainAt time.Duration
	drained samples
	lowest  time.Duration // the shortest round trip since drainAt was set
}

// hasRoom reports whether a packet may be sent.
func (w *sharedWindow) hasRoom(inFlight int, now time.Duration) bool {
	switch {
	case w.state == unlimited:
		return true
	case now >= w.drainAt && now < w.drainAt+drainTime:
		return float64(inFlight) < w.packets/3
	}
	return float64(inFlight) < w.packets
}

// usualRate returns the packets that are acked per second, disregarding the dip that a drain causes.
func (w *sharedWindow) usualRate(now time.Duration) float64 {
	if w.state == limited && now >= w.drainAt {
		return w.peakRate
	}
	return w.acked.Rate(time.Now())
}

// burst returns how many packets of a page are sent together, even if that exceeds the window.
func (w *sharedWindow) burst() int {
	return min(max(int(w.packets/4), minSharedWindow/2), initialWindow)
}

// An ackSample describes the packets that one ack reports.
type ackSample struct {
	peer    i2p.Hash
	packets int
	// sentAt and rtt are those of the newest. If that was retransmitted, rtt is only a lower bound.
	sentAt, rtt   time.Duration
	retransmitted bool
	// admitted means that the packet was subject to the window, unlike a SYN or a CLOSE.
	admitted bool
}

// onAck records an ack.
func (w *sharedWindow) onAck(a ackSample, waitingPeers int, link Link, now time.Duration) {
	w.acked.Add(time.Now(), float64(a.packets))
	// Behind a queue that exceeds the timeouts, every packet is retransmitted.
	provesDelay := w.base > 0 && a.rtt >= w.base+suspectDelay
	if !a.retransmitted || provesDelay {
		w.sample(a)
	}

	hasPeers := len(w.peers) == periodPeers
	switch age := now - w.periodFrom; {
	case hasPeers && age >= minPeriod:
		w.endPeriod(link, now)
		w.period.reset()
		w.periodFrom, w.peers = now, w.peers[:0]
	case !hasPeers && age > w.maxPeriod(now) && waitingPeers < periodPeers:
		w.release() // the flows' own windows suffice for so few peers
	}
}

// maxPeriod returns how long a period may wait for its peers. Behind a very slow bottleneck, the refusals
// leave so few peers that they would pass for the end of the crowd.
func (w *sharedWindow) maxPeriod(now time.Duration) time.Duration {
	if w.refusedAt != 0 && now-w.refusedAt < releaseDelay {
		return 3 * releaseDelay
	}
	return releaseDelay
}

func (w *sharedWindow) sample(a ackSample) {
	w.period.add(a.rtt, a.packets)
	w.lowest = min(w.lowest, a.rtt)
	if len(w.peers) < periodPeers && !slices.Contains(w.peers, a.peer) {
		w.peers = append(w.peers, a.peer)
	}

	// If round trips are as long as the drain, nothing may be sent during it. The next packets then count.
	measuresDrain := a.sentAt < w.drainAt+drainTime || w.drained.packets < minSharedWindow
	if a.admitted && a.sentAt >= w.drainAt+drainLead && measuresDrain {
		w.drained.add(a.rtt, a.packets)
	}
}

func (w *sharedWindow) release() { w.state, w.slowPeriods = unlimited, 0 }

func (w *sharedWindow) endPeriod(link Link, now time.Duration) {
	clock, congested := lineOf(link)
	w.previousDelay = w.queueDelay
	w.median, w.queueDelay = w.period.median(), w.period.queueDelay(w.base)
	rate := w.acked.Rate(time.Now())
	w.peakRate = max(w.peakRate, rate)

	// A pause makes the line seem congested too, but the packets that follow it are fast.
	showsOnLine := congested && w.period.fastest-w.base >= targetDelay
	isSuspectedEarly := w.state == suspected && w.slowPeriods < suspectPeriods
	switch {
	case isSuspectedEarly && showsOnLine:
		w.limit(now, clock)
	case isSuspectedEarly || w.state == unlimited:
		w.state = unlimited
		w.watch(rate, showsOnLine, now)
	case now-w.waitedAt > releaseDelay && w.queueDelay < suspectDelay:
		w.release()
	case w.state == suspected && now < w.drainAt && w.queueDelay < targetDelay/2:
		w.release() // it was a pause, or chance
	case w.state == suspected && now >= w.drainAt && w.waitedAt == w.suspectedAt:
		w.release() // the window has held nothing back, as when only a crowd's slowest peers are left
	case w.state == suspected && w.isOurQueue(now):
		w.limit(now, clock)
	case now >= w.drainAt:
		w.finishDrain(rate, now, clock)
	case w.state == limited && w.costsThroughput(rate):
		w.drainAt = now
	default:
		w.adjust(rate)
	}

	hasQueue := w.queueDelay >= targetDelay/2 || now >= w.drainAt
	if w.state == limited && hasQueue && w.waitedAt >= w.periodFrom {
		w.fullAt = now
	}
}

// isOurQueue reports whether a suspected queue has kept growing, or has given way to the window. One
// period proves no growth, since it may have only slow peers.
func (w *sharedWindow) isOurQueue(now time.Duration) bool {
	grows := min(w.queueDelay, w.previousDelay) > w.firstDelay+2*targetDelay
	drains := now >= w.drainAt && w.queueDelay < targetDelay/2
	mayBePause := now < w.drainAt && w.period.fastest-w.base < targetDelay // its last acks arrive among fast ones
	return (grows && !mayBePause) || drains
}

// costsThroughput reports whether the window has lowered the rate for futilePeriods, without lowering the
// delay. The base must then be measured early.
func (w *sharedWindow) costsThroughput(rate float64) bool {
	w.futile++
	if rate > w.peakRate*2/3 || w.period.fastest-w.base < suspectDelay {
		w.futile = 0
	}
	return w.futile == futilePeriods
}

// watch follows the base, and starts to limit the window once most peers are slow.
func (w *sharedWindow) watch(rate float64, showsOnLine bool, now time.Duration) {
	isFirst := w.base == 0
	w.base = w.recentBase.Add(w.period.mean(), basePeriod, now)
	w.slowPeriods++
	if isFirst || w.queueDelay < suspectDelay {
		w.slowPeriods = 0
	}
	suspectsEarly := showsOnLine && !isFirst && w.queueDelay <= maxEarlyDelay
	if w.slowPeriods < suspectPeriods && !suspectsEarly {
		return
	}

	w.state, w.suspectedAt, w.waitedAt = suspected, now, now
	w.peakRate, w.firstDelay = rate, w.queueDelay
	pauseEnds := w.base + max(suspectDelay, w.queueDelay/2) // its last acks take that long
	w.drainAt, w.drained = now+pauseEnds, samples{}
	w.packets, w.maxBase = w.ideal(rate), w.base+maxTotalRise
}

// ideal returns what the paths carry without a queue, plus the target queue.
func (w *sharedWindow) ideal(rate float64) float64 {
	carried := rate * min(w.period.mean()-w.queueDelay, 2*w.base).Seconds()
	return max(carried+w.peakRate*targetDelay.Seconds(), minSharedWindow)
}

// adjust moves the window towards the ideal. It shrinks only for a queue, and grows only for streams
// that wait.
func (w *sharedWindow) adjust(rate float64) {
	hasQueue := w.queueDelay >= targetDelay/2
	streamsWait := w.waitedAt >= w.periodFrom
	switch {
	case hasQueue:
		w.packets = (w.packets + w.ideal(rate)) / 2
	case streamsWait:
		w.packets = max(w.packets*probeGrowth, w.ideal(rate))
	}
}

// limit confirms the window until the next drain, which leaves time for an earlier queue to disappear.
func (w *sharedWindow) limit(now time.Duration, clock time.Time) {
	w.futile, w.lowest = 0, w.median
	w.state, w.drainAt, w.drained = limited, now+beat.Until(clock, remeasureInterval), samples{}
}

// finishDrain adopts the new base once the packets of the drain have been acked. A delay that has
// outlasted the drain is not our queue.
func (w *sharedWindow) finishDrain(rate float64, now time.Duration, clock time.Time) {
	if now < w.drainAt+drainTime+max(w.base, w.median)+targetDelay || w.drained.packets == 0 {
		return
	}
	if w.outlastsDrain() {
		w.setBase(w.drained.mean(), now)
		w.release()
		return
	}
	if w.state == limited {
		w.setBase(min(w.drained.mean(), w.base+maxBaseRise, w.maxBase), now)
	}
	w.peakRate = rate
	w.limit(now, clock)
}

func (w *sharedWindow) setBase(base, now time.Duration) {
	w.base, w.recentBase = base, rtt.WindowedMin{}
	w.recentBase.Add(base, basePeriod, now)
}

// outlastsDrain reports whether the drain has left the delay unchanged. That takes stronger evidence for a
// confirmed queue, which other Stacks may have kept filled: no packet since the last drain was fast.
func (w *sharedWindow) outlastsDrain() bool {
	if w.state == suspected {
		return w.drained.queueDelay(w.base) >= suspectDelay
	}
	return w.lowest-w.base >= suspectDelay
}
