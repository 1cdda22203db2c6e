package ssu2

import (
	"time"

	"github.com/onelease/onelease/internal/rtt"
)

const (
	// Windows are in packets. i2pd acknowledges at most 511 packets back.
	minWindow     = 4
	initialWindow = 16
	maxWindow     = 480

	backoffFactor = 0.7
	// A loss rate above heavyLoss, averaged over about lossMemory packets, is congestion even without
	// delay: a policer or a shallow buffer.
	heavyLoss  = 0.05
	lossMemory = 128

	// The base RTT is the minimum of the current and the previous baseInterval.
	baseInterval = time.Minute

	initialTimeout = time.Second
	minTimeout     = 100 * time.Millisecond
	maxTimeout     = 4 * time.Second
)

// congestion controls the sending rate on one path. It treats a loss as congestion if the RTT shows
// a queue or losses are frequent, and as noise otherwise. DESIGN.md has the reasons.
type congestion struct {
	window, threshold float64
	lossRate          float64
	reducedAt         time.Time // packets sent until then do not change the window

	rtt       rtt.Estimator
	latestRTT time.Duration
	// Minimum RTTs over a minute, a round trip, and a quarter of one.
	base, standing, recent rtt.WindowedMin
	firstSampleAt          time.Time // time of the first sample
}

func newCongestion() congestion { return congestion{window: initialWindow, threshold: maxWindow} }

func (c *congestion) sample(d time.Duration, now time.Time) {
	c.rtt.Add(d)
	c.latestRTT = d
	if c.firstSampleAt.IsZero() {
		c.firstSampleAt = now
	}
	at := now.Sub(c.firstSampleAt)
	c.base.Add(d, baseInterval, at)
	c.standing.Add(d, c.rtt.Smoothed(), at)
	// ACKs do not state their delay. The minimum of a few samples removes it.
	c.recent.Add(d, c.rtt.Smoothed()/4, at)
}

// queueing reports whether the RTT has been above its base for a whole round trip, which jitter
// rarely causes.
func (c *congestion) queueing() bool { return c.exceedsBase(c.standing.Get(), 4) }

// exceedsBase reports whether an RTT exceeds the base by more than a fraction of it.
func (c *congestion) exceedsBase(d, divisor time.Duration) bool {
	base := c.base.Get()
	return d > base+max(base/divisor, 4*time.Millisecond)
}

// onAck records the delivery of a packet while inFlight packets were outstanding.
func (c *congestion) onAck(sent time.Time, inFlight int) {
	c.lossRate -= c.lossRate / lossMemory
	switch {
	case !sent.After(c.reducedAt), float64(2*inFlight) < c.window: // an unused window proves nothing
	case c.queueing(), c.lossRate > heavyLoss/2 && c.window >= c.threshold:
		c.window += 1 / c.window
	case c.window < c.threshold && !c.exceedsBase(c.recent.Get(), 8): // the window doubles too fast to wait a whole round trip for queueing
		c.window++
	default:
		c.window += max(1/c.window, 1.0/16)
	}
	c.window = min(c.window, maxWindow)
}

func (c *congestion) onLoss(sent, now time.Time) {
	c.lossRate += (1 - c.lossRate) / lossMemory
	if sent.After(c.reducedAt) && (c.queueing() || c.lossRate > heavyLoss) {
		c.window = max(c.window*backoffFactor, minWindow)
		c.threshold = c.window
		c.reducedAt = now
	}
}

// collapse returns to slow start after repeated timeouts.
func (c *congestion) collapse(now time.Time) {
	c.threshold = max(c.window*backoffFactor, initialWindow)
	c.window = minWindow
	c.reducedAt = now
}

// interval returns the pacing time per packet.
func (c *congestion) interval() time.Duration {
	gain := 1.25
	if c.window < c.threshold {
		gain = 2
	}
	return time.Duration(float64(c.recent.Get()) / (gain * c.window))
}

// ackDelay is how long the specification lets an ACK wait.
func (c *congestion) ackDelay() time.Duration {
	return min(max(c.rtt.Smoothed()/6, 10*time.Millisecond), 150*time.Millisecond)
}

// lossDelay is the age at which a packet is lost if a later one was acknowledged (RFC 8985).
func (c *congestion) lossDelay() time.Duration {
	return max(c.rtt.Smoothed(), c.latestRTT)*5/4 + time.Millisecond
}

// timeout is how long to wait for any ACK, after a number of consecutive timeouts.
func (c *congestion) timeout(timeouts int) time.Duration {
	return min(max(c.rtt.Timeout(initialTimeout)+2*c.ackDelay(), minTimeout)<<min(timeouts, 6), maxTimeout)
}
