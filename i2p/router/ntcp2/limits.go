package ntcp2

import (
	"encoding/binary"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/router/transport"
)

// A connTracker counts incoming connections by source network (see transport.Site).
type connTracker struct {
	mu         sync.Mutex
	sites      map[netip.Prefix]int
	total      int
	handshakes map[net.Conn]time.Time // connections in a handshake, with their start times
	failures   recentCounter[netip.Prefix]
}

const (
	// maxFailures is how many handshakes from one source network may fail within failureWindow
	// before we refuse that network.
	maxFailures   = 50
	failureWindow = 5 * time.Minute
	maxSites      = 1 << 16
	// When all slots are taken, a handshake that has run longer than slowHandshakeTimeout is closed
	// to make room for a new one.
	slowHandshakeTimeout = 2 * time.Second
)

// admit decides whether to accept a new connection. The caller must call established when the
// handshake has finished, and connTracker.leave when the connection has closed.
func (t *Transport) admit(conn net.Conn, from netip.Addr) (established func(error), ok bool) {
	c := &t.incoming
	site := transport.Site(from)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !t.cfg.Private && (!transport.IsPublic(from) || c.sites[site] >= t.cfg.MaxPerAddress || c.failures.count(site) >= maxFailures) {
		return nil, false
	}
	if c.total >= t.cfg.MaxIncoming || (len(c.handshakes) >= t.cfg.MaxHandshakes && !c.closeSlowestLocked()) {
		return nil, false
	}
	if c.sites == nil {
		c.sites = map[netip.Prefix]int{}
		c.handshakes = map[net.Conn]time.Time{}
	}
	c.sites[site]++
	c.total++
	c.handshakes[conn] = time.Now()
	return func(err error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.handshakes, conn)
		if err != nil {
			c.failures.add(site, failureWindow, maxSites)
		}
	}, true
}

// closeSlowestLocked frees a handshake slot, so that silent connections cannot keep others out.
func (c *connTracker) closeSlowestLocked() bool {
	var slowest net.Conn
	oldest := time.Now().Add(-slowHandshakeTimeout)
	for conn, at := range c.handshakes {
		if at.Before(oldest) {
			slowest, oldest = conn, at
		}
	}
	if slowest == nil {
		return false
	}
	slowest.Close()
	delete(c.handshakes, slowest)
	return true
}

func (c *connTracker) leave(from netip.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total--
	c.sites[transport.Site(from)]--
	if c.sites[transport.Site(from)] == 0 {
		delete(c.sites, transport.Site(from))
	}
}

// A recentCounter counts keys for a limited time, in two generations, so that no key needs a
// timestamp.
type recentCounter[K comparable] struct {
	current, previous map[K]uint8
	rotatedAt         time.Time // when current was started
}

func (r *recentCounter[K]) count(k K) int { return int(r.current[k]) + int(r.previous[k]) }

// add counts k, and remembers it for at least d, unless more than limit others arrive meanwhile.
func (r *recentCounter[K]) add(k K, d time.Duration, limit int) {
	if now := time.Now(); r.current == nil || now.Sub(r.rotatedAt) > d || len(r.current) >= limit {
		r.previous = r.current
		r.current = map[K]uint8{}
		r.rotatedAt = now
	}
	if r.current[k] < 100 {
		r.current[k]++
	}
}

const (
	replayWindow = 10 * time.Minute
	// maxReplays bounds the memory of the filter to some 10 MB.
	maxReplays = 1 << 17
)

// A replayFilter remembers the initiators' ephemeral keys. The keys are random, so their first 8
// bytes identify them.
type replayFilter struct {
	mu   sync.Mutex
	keys recentCounter[uint64]
}

// add returns false if the key was added before.
func (f *replayFilter) add(key [keySize]byte) bool {
	k := binary.LittleEndian.Uint64(key[:])
	f.mu.Lock()
	defer f.mu.Unlock()
	seen := f.keys.count(k) > 0
	f.keys.add(k, replayWindow, maxReplays)
	return !seen
}
