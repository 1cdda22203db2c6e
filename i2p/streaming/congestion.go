package streaming

import "time"

const (
	// initialWindow is in packets. i2pd begins with 10, Java I2P with 6; ours are paced.
	initialWindow = 16
	// minWindow is the smallest window, in packets.
	minWindow = 2
	// maxWindow is the largest number of unacked packets. An ack has 255 NACKs at most; if more
	// packets are missing, i2pd 2.45.1 acks one that it does not have (libi2pd/Streaming.cpp,
	// SendQuickAck).
	maxWindow = 255
	// maxSpan is how far the newest packet may be ahead of the oldest unacked one. Receivers
	// keep that many out of order (we: ReceiveBuffer; i2pd 2.58: 3 * 512 packets).
	maxSpan = 500

	initialRTO = 3 * time.Second
	// ackDelay is how much later than usual an ack may come: i2pd delays one by up to 200 ms if
	// its own estimate of the round trip time is bad. i2pd 2.58 changes its path when it gets a
	// packet twice, so the timeout must not be too short.
	ackDelay = 250 * time.Millisecond
	// maxRTO is low, since a path may be replaced at any time. It yields to two round trips.
	maxRTO = 8 * time.Second

	// lossTolerated is the percentage of packets that tunnels may lose before the window
	// shrinks, since they also drop packets at random.
	lossTolerated = 8
)

// congestion decides how many packets may be in flight, and how fast they are sent.
//
// Tunnels lose packets at random, so loss alone is no sign of congestion. A round is about one
// round trip. The window shrinks at most once in a round: if more packets than lossTolerated
// were lost, or any while packets queue on the path, or if that queue is long. At the end of a
// round the window grows if it was full and there is no queue.
type congestion struct {
	window    float64 // packets
	limit     float64 // largest window
	slowStart bool
	threshold float64 // window at which slow start ends, after a restart

	// unreliable says that srtt is from a SYN, which may have waited for a LeaseSet, or from
	// another path: the next sample replaces it.
	unreliable        bool
	srtt, rttvar, rto time.Duration
	backoff           int // timeouts since the last ack of new data

	// The shortest round trip times of this period and the last.
	minRTT, lastMinRTT time.Duration
	minRTTSince        time.Duration

	roundStart        time.Duration
	roundMin          time.Duration
	roundLost         int
	roundCut, wasFull bool
	windowBefore      float64 // window before the last cut
	slowStartBefore   bool
	reorder           int // how late packets may be, in quarters of srtt
	nextSend          time.Duration
}

// minRTTPeriod is how long the shortest round trip time holds, or twice as long.
const minRTTPeriod = 15 * time.Second

func newCongestion() congestion {
	return congestion{window: initialWindow, limit: maxWindow, slowStart: true, threshold: maxWindow, rto: initialRTO, reorder: 1}
}

// sample adds the round trip times of the oldest and the newest packet of an ack. That of the
// oldest includes the delay of the ack; it sets the timeouts (RFC 6298, section 2) and the
// pace. That of the newest measures the path.
func (c *congestion) sample(now, oldest, newest time.Duration) {
	if c.unreliable {
		c.unreliable, c.srtt, c.minRTT, c.lastMinRTT, c.roundMin = false, 0, 0, 0, 0
	}
	c.smooth(max(oldest, 10*time.Microsecond))
	rtt := max(newest, 10*time.Microsecond)
	if now-c.minRTTSince > minRTTPeriod {
		c.minRTTSince, c.lastMinRTT, c.minRTT = now, c.minRTT, rtt
	}
	if c.minRTT == 0 || rtt < c.minRTT {
		c.minRTT = rtt
	}
	if c.roundMin == 0 || rtt < c.roundMin {
		c.roundMin = rtt
	}
}

// smooth updates the average and the timeout.
func (c *congestion) smooth(rtt time.Duration) {
	if c.srtt == 0 {
		c.srtt, c.rttvar = rtt, rtt/2
	} else {
		diff := c.srtt - rtt
		if diff < 0 {
			diff = -diff
		}
		c.rttvar += (diff - c.rttvar) / 4
		c.srtt += (rtt - c.srtt) / 8
	}
	c.rto = min(c.srtt+max(4*c.rttvar, ackDelay), c.maxTimeout())
}

// baseRTT returns the round trip time without queues, 0 if unknown.
func (c *congestion) baseRTT() time.Duration {
	if c.lastMinRTT != 0 {
		return min(c.minRTT, c.lastMinRTT)
	}
	return c.minRTT
}

// timeout returns the retransmission timeout with its backoff.
func (c *congestion) timeout() time.Duration { return min(c.rto<<min(c.backoff, 6), c.maxTimeout()) }

// keepBackoff keeps the backed-off timeout until there is a sample (Karn's algorithm). Otherwise a round
// trip that has grown beyond the timeout is never measured, and everything is sent twice. It keeps two
// doublings at most, since a longer silence is a pause or an outage.
func (c *congestion) keepBackoff() {
	kept := c.timeout()
	if c.srtt > 0 {
		kept = min(kept, 4*(c.srtt+max(4*c.rttvar, ackDelay)))
	}
	c.rto = kept
}

func (c *congestion) maxTimeout() time.Duration { return max(maxRTO, 2*c.srtt) }

// resendDelay returns the header field of that name, in seconds. No receiver uses it, but before the
// first sample any other value than i2pd's would identify us.
func (c *congestion) resendDelay() uint8 {
	if c.srtt == 0 {
		return 9
	}
	return uint8(min(c.rto/time.Second, 255))
}

// reorderWindow returns how much later than its successors a packet may arrive before it counts
// as lost.
func (c *congestion) reorderWindow() time.Duration {
	return max(c.srtt*time.Duration(c.reorder)/4, 2*time.Millisecond)
}

// onAck handles the arrival of n packets, the newest of which was sent at sentAt.
func (c *congestion) onAck(now, sentAt time.Duration, n int) {
	c.backoff = 0
	if c.slowStart && c.wasFull {
		c.window = min(c.window+float64(n), c.limit)
		c.slowStart = c.window < c.threshold
	}
	if sentAt >= c.roundStart {
		c.endRound(now)
	}
}

// onLoss handles the loss of n packets.
func (c *congestion) onLoss(n int) {
	c.roundLost += n
	if !c.roundCut && (c.isQueueing() || float64(c.roundLost) > 2+c.window*lossTolerated/100) {
		c.cut()
	}
}

// isQueueing reports whether packets queue somewhere on the path: the shortest round trip time
// of this round is much longer than the shortest known.
func (c *congestion) isQueueing() bool {
	return c.roundMin > 2*c.baseRTT()+40*time.Millisecond
}

func (c *congestion) cut() {
	c.windowBefore, c.slowStartBefore = c.window, c.slowStart
	c.window, c.slowStart, c.roundCut = max(c.window*0.7, minWindow), false, true
}

func (c *congestion) endRound(now time.Duration) {
	switch {
	case c.roundCut:
	case c.roundMin > 3*c.baseRTT()+150*time.Millisecond:
		c.window, c.slowStart = max(c.window*0.85, min(c.window, initialWindow)), false
	case c.isQueueing():
		c.slowStart = false
	case c.wasFull && !c.slowStart:
		c.window = min(c.window+max(1, c.window/8), c.limit)
	}
	c.roundStart, c.roundMin, c.roundLost = now, 0, 0
	c.roundCut, c.wasFull = false, false
}

// undoCut runs when a repeated packet had not been lost: the last cut was wrong, and packets
// overtake each other by more than assumed.
func (c *congestion) undoCut() {
	c.reorder = min(c.reorder+1, 4)
	if c.windowBefore > c.window {
		c.window, c.slowStart = min(c.windowBefore, c.limit), c.slowStartBefore
	}
	c.windowBefore = 0
}

// restart begins slow start from a small window, up to a little less than before. It is for a
// path that was silent for more than one timeout, or is new.
func (c *congestion) restart(now time.Duration) {
	if c.window > minWindow {
		c.threshold = max(c.window*0.7, initialWindow)
	}
	c.window, c.slowStart, c.windowBefore = minWindow, true, 0
	c.roundStart, c.roundMin, c.roundLost = now, 0, 0
	c.roundCut, c.wasFull = false, true
	c.nextSend, c.unreliable = 0, true
}

// interval returns the time between packets: a little less than would spread the window over a
// round trip. 0 is no pause.
func (c *congestion) interval() time.Duration {
	if c.unreliable || c.srtt == 0 {
		return paceGrain
	}
	rtt, gain := c.srtt, 1.25
	if c.slowStart {
		gain = 2
	}
	interval := time.Duration(float64(rtt) / (c.window * gain))
	if interval < 20*time.Microsecond {
		return 0
	}
	return interval
}

// paceGrain is the shortest pause between packets; those that become due in it are sent
// together.
const paceGrain = time.Millisecond

// pacingDelay returns how long the next packet has to wait.
func (c *congestion) pacingDelay(now time.Duration) time.Duration {
	if c.nextSend <= now {
		return 0
	}
	return max(c.nextSend-now, paceGrain)
}

// onSent sets the time of the next packet.
func (c *congestion) onSent(now time.Duration) {
	interval := c.interval()
	c.nextSend = max(c.nextSend, now-max(2*paceGrain, 4*interval)) + interval
}
