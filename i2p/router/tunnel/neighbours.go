package tunnel

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Java routers count the tunnels in which a peer is their neighbour, and ignore requests beyond
// four in 220 seconds. Both our tunnels and transit tunnels count.
const (
	defaultPerNeighbour = 4
	neighbourWindow     = 225 * time.Second
)

// A peerCounter counts requests to or from each peer within a time window.
type peerCounter struct {
	window time.Duration

	mu      sync.Mutex
	times   map[i2p.Hash][]time.Time // in order
	sweptAt time.Time
}

// atLimit returns the peers for which take would return false.
func (c *peerCounter) atLimit(limit int) map[i2p.Hash]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	limitedPeers := map[i2p.Hash]bool{}
	now := time.Now()
	for peer := range c.times {
		if len(c.recentLocked(peer, now)) >= limit {
			limitedPeers[peer] = true
		}
	}
	return limitedPeers
}

// take counts one more request, or returns false if that would exceed limit.
func (c *peerCounter) take(peer i2p.Hash, limit int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if c.times == nil {
		c.times = map[i2p.Hash][]time.Time{}
	}
	if now.Sub(c.sweptAt) > c.window {
		c.sweptAt = now
		for peer := range c.times {
			c.recentLocked(peer, now)
		}
	}
	recent := c.recentLocked(peer, now)
	if len(recent) >= limit {
		return false
	}
	c.times[peer] = append(recent, now)
	return true
}

// refund undoes the last take.
func (c *peerCounter) refund(peer i2p.Hash) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if times := c.times[peer]; len(times) > 0 {
		c.times[peer] = times[:len(times)-1]
	}
}

func (c *peerCounter) recentLocked(peer i2p.Hash, now time.Time) []time.Time {
	times := c.times[peer]
	for len(times) > 0 && now.Sub(times[0]) > c.window {
		times = times[1:]
	}
	if len(times) == 0 {
		delete(c.times, peer)
		return nil
	}
	c.times[peer] = times
	return times
}
