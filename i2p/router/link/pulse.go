package link

import (
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/rtt"
)

// A hung router or a cut cable leaves the connection open and silent. So does a lost TCP segment,
// until it is retransmitted. The client therefore measures the round trip with pings, and expresses
// its two timeouts in retransmissions of one segment:
//
//	responsive --two would have arrived--> suspected --four would have--> lost
//	     ^------------- a ping is answered -----'

const (
	// checkInterval is the unit in which silence is counted. If this process does not run for a
	// while, that counts as one.
	checkInterval = 25 * time.Millisecond
	// Pings are continuous while the client sends, and otherwise idlePingInterval apart.
	idlePingInterval = time.Second
	// minRetransmission is what TCP adds to the round trip at least before it retransmits.
	minRetransmission = 200 * time.Millisecond
	// maxSuspectTimeout applies when pings queue behind data.
	maxSuspectTimeout = 3 * time.Second
	minLossTimeout    = 5 * time.Second
	maxLossTimeout    = 10 * time.Second
	// decayChecks is about how many checks a long silence is remembered for: 5 s.
	decayChecks = 200
)

// A pulse tracks whether a router responds.
type pulse struct {
	sent     atomic.Bool // a message, since the last ping
	heard    atomic.Bool // anything, since the last check
	answered atomic.Bool // a ping, since the last check

	// These belong to the goroutine that watches.
	rtt       rtt.Estimator // has no sample with routers that are too old to answer pings
	pinged    bool          // a ping is unanswered
	sincePing time.Duration
	silence   time.Duration // since the ping or the last frame
	longest   time.Duration // recent silence
	suspected bool
}

// retransmitted returns how long an answer takes if a segment is lost n times.
func (p *pulse) retransmitted(n int) time.Duration {
	return p.rtt.Timeout(0) + (1<<n-1)*(p.rtt.Smoothed()+minRetransmission)
}

// suspectTimeout is longer after a false alarm.
func (p *pulse) suspectTimeout() time.Duration {
	return min(max(p.retransmitted(2), 2*p.longest), maxSuspectTimeout)
}

func (p *pulse) lossTimeout() time.Duration {
	return min(max(p.retransmitted(4), minLossTimeout), maxLossTimeout)
}

// check advances the state by one checkInterval, and reports whether to ping the router now.
func (p *pulse) check() (ping bool) {
	if p.answered.Swap(false) {
		p.rtt.Add(p.sincePing)
		p.pinged, p.suspected = false, false
	}
	p.sincePing += checkInterval
	measured := p.rtt.Smoothed() > 0
	if p.heard.Swap(false) || !p.pinged {
		p.longest, p.silence = max(p.silence, p.longest-p.longest/decayChecks), 0
	} else if p.silence += checkInterval; measured && p.silence >= p.suspectTimeout() {
		p.suspected = true
	}
	return !p.pinged && (p.sent.Swap(false) || !measured || p.sincePing >= idlePingInterval)
}

// watch pings the router, and notifies the sessions when it is suspected and when it answers again.
func (c *Conn) watch() {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for p := &c.pulse; ; {
		select {
		case <-c.done:
			return
		case <-ticker.C:
		}
		before := p.suspected
		if p.check() {
			p.pinged, p.sincePing = c.wire.write(framePing, 0) == nil, 0 // the queue may be full
			c.wire.timeout.Store(int64(p.lossTimeout()))
		}
		if p.suspected != before {
			c.notify(p.suspected)
		}
	}
}

func (c *Conn) notify(suspected bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.sessions {
		select {
		case <-s.doubts: // unread, and no longer true
		default:
		}
		s.doubts <- suspected
	}
}
