package router

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A clock compares our time with the times that peers send in handshakes.
type clock struct {
	edge bool // the only peer is the edge, which is trusted

	mu       sync.Mutex
	peers    map[i2p.Hash]time.Duration // how far each peer's clock is ahead of ours
	median   time.Duration
	warnedAt time.Time
}

const (
	clockPeers = 64
	// clockWarnOffset is the offset that several peers must agree on before the operator is warned.
	// Routers reject each other at an offset of 60 s or more.
	clockWarnOffset   = 20 * time.Second
	clockRejectOffset = time.Minute
	clockAgreement    = 3
	clockWarnInterval = time.Hour
)

// record records a peer's time. It returns our clock's error if a warning is due, and otherwise 0.
func (c *clock) record(peer i2p.Hash, offset time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.peers == nil {
		c.peers = map[i2p.Hash]time.Duration{}
	}
	evict(c.peers, clockPeers)
	c.peers[peer] = offset
	c.median = c.medianLocked()
	if len(c.peers) < c.agreement() || c.median.Abs() < clockWarnOffset || time.Since(c.warnedAt) < clockWarnInterval {
		return 0
	}
	c.warnedAt = time.Now()
	return c.median
}

// agreement returns how many peers must have sent their time before ours is doubted.
func (c *clock) agreement() int {
	if c.edge {
		return 1
	}
	return clockAgreement
}

func (c *clock) offset() (median time.Duration, peers int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.median, len(c.peers)
}

// medianLocked returns the median, which a few lying peers cannot move far.
func (c *clock) medianLocked() time.Duration {
	if len(c.peers) == 0 {
		return 0
	}
	offsets := make([]time.Duration, 0, len(c.peers))
	for _, ahead := range c.peers {
		offsets = append(offsets, ahead)
	}
	slices.Sort(offsets)
	return offsets[(len(offsets)-1)/2]
}

// compareClock warns the operator if our clock is wrong.
func (r *Router) compareClock(peer i2p.Hash, offset time.Duration) {
	if clockError := r.clock.record(peer, offset); clockError != 0 {
		r.log.Warn("this machine's clock is wrong: run NTP; other routers reject this one once it is a minute off", "behind", clockError.Round(time.Second))
	}
}

// reset discards the comparisons, after our clock has changed.
func (c *clock) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.peers)
	c.median = 0
}

// problem returns the text of ProblemClock, or "".
func (c *clock) problem() string {
	ahead, peers := c.offset()
	if peers < c.agreement() || ahead.Abs() < clockRejectOffset {
		return ""
	}
	direction := "behind"
	if ahead < 0 {
		direction = "ahead"
	}
	if c.edge { // i2pd corrects its own time from its peers, and keeps the correction until it restarts
		return fmt.Sprintf("this machine's clock is %v %s, compared with the time that i2pd has from its peers: set it, run NTP, and restart i2pd",
			ahead.Abs().Round(time.Second), direction)
	}
	return fmt.Sprintf("this machine's clock is %v %s, so other routers reject this one: set it, and run NTP", ahead.Abs().Round(time.Second), direction)
}
