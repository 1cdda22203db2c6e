// Package liveness detects that the other end of a connection hangs.
//
// A hung router or a cut cable leaves the connection open and silent. So does a lost TCP segment,
// until it is retransmitted. The client therefore measures the round-trip time with pings. It
// suspects the peer after a silence long enough for two retransmissions of a segment, and considers
// the peer lost after four:
//
//	responsive --2 retransmissions--> suspected --4 retransmissions--> lost
//	     ^------- a ping is answered -----'
package liveness

import (
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/rtt"
)

const (
	// CheckInterval is the unit in which silence is counted. A pause of this process counts as a
	// single interval.
	CheckInterval = time.Second / 16
	// pingInterval is the time between pings while the client is sending. idlePingInterval applies
	// otherwise.
	pingInterval     = 2 * CheckInterval
	idlePingInterval = time.Second
	// MinRetransmission is the minimum that TCP adds to the round trip before it retransmits.
	MinRetransmission = 200 * time.Millisecond
	// maxSuspectTimeout caps the silence after which the peer is suspected. The cap matters when
	// pings queue behind data.
	maxSuspectTimeout = 3 * time.Second
	// MinLossTimeout and MaxLossTimeout bound the silence after which the connection is closed.
	MinLossTimeout = 5 * time.Second
	MaxLossTimeout = 10 * time.Second
	// decayChecks is the approximate number of checks (5 s) for which a long silence is remembered.
	decayChecks = 80
)

// briefSuspicion is the duration of a suspicion that needs no operator. Tests that meet dead tunnels cause such ones.
const briefSuspicion = 2 * time.Second

// IsLasting reports whether a suspicion that began at since is worth a warning. The zero time means no suspicion.
func IsLasting(since, now time.Time) bool { return !since.IsZero() && now.Sub(since) >= briefSuspicion }

// A Pulse tracks whether the other end responds. The zero value is ready for Watch.
type Pulse struct {
	sent     atomic.Bool               // a message was sent since the last ping
	received atomic.Bool               // data was received since the last check
	answered atomic.Pointer[time.Time] // time of the ping reply, if one arrived since the last check
	lastRTT  atomic.Int64              // the result of RoundTrip

	// The remaining fields are owned by Watch.
	rtt            rtt.Estimator // has no sample with routers that are too old to answer pings
	pingPending    bool          // a ping is unanswered
	pingedAt       time.Time
	sincePing      time.Duration // counted by checks, so it excludes pauses of this process
	silence        time.Duration // since the ping or the last frame
	longestSilence time.Duration // longest recent silence
	suspected      bool
}

// replyTimeAfterLosses returns how long a reply takes if a segment is lost n times.
func (p *Pulse) replyTimeAfterLosses(n int) time.Duration {
	return p.rtt.Timeout(0) + (1<<n-1)*(p.rtt.Smoothed()+MinRetransmission)
}

// suspectTimeout returns the silence after which the peer is suspected. It grows after a false
// alarm.
func (p *Pulse) suspectTimeout() time.Duration {
	return min(max(p.replyTimeAfterLosses(2), 2*p.longestSilence), maxSuspectTimeout)
}

func (p *Pulse) lossTimeout() time.Duration {
	return min(max(p.replyTimeAfterLosses(4), MinLossTimeout), MaxLossTimeout)
}

// check advances the state by one CheckInterval, and reports whether to ping the router now.
func (p *Pulse) check() (ping bool) {
	p.sincePing += CheckInterval
	if at := p.answered.Swap(nil); at != nil {
		p.rtt.Add(min(at.Sub(p.pingedAt), p.sincePing))
		p.lastRTT.Store(int64(p.rtt.Smoothed()))
		p.pingPending = false
		p.suspected = false
	}
	measured := p.rtt.Smoothed() > 0
	if p.received.Swap(false) || !p.pingPending {
		p.longestSilence = max(p.silence, p.longestSilence-p.longestSilence/decayChecks)
		p.silence = 0
	} else {
		p.silence += CheckInterval
		if measured && p.silence >= p.suspectTimeout() {
			p.suspected = true
		}
	}
	if measured && p.pingPending && p.sincePing >= maxSuspectTimeout+p.rtt.Timeout(0) {
		p.suspected = true // the peer sends but does not receive
	}
	return !p.pingPending && p.sincePing >= pingInterval && (p.sent.Swap(false) || !measured || p.sincePing >= idlePingInterval)
}

// RoundTrip returns the smoothed round-trip time, or 0 before the first ping is answered.
func (p *Pulse) RoundTrip() time.Duration { return time.Duration(p.lastRTT.Load()) }

// Sent records that a message was sent, which increases the ping rate.
func (p *Pulse) Sent() { p.sent.Store(true) }

// Received records that data has arrived.
func (p *Pulse) Received() { p.received.Store(true) }

// Answered records that a ping was answered.
func (p *Pulse) Answered() { p.answered.Store(new(time.Now())) }

// Watch monitors the connection until done is closed. It calls ping to send a ping, passing the
// silence after which the connection should be closed. It calls notify when the peer becomes
// suspected and when it responds again.
func (p *Pulse) Watch(done <-chan struct{}, ping func(lossTimeout time.Duration) error, notify func(suspected bool)) {
	for range beat.Ticks(done, CheckInterval) {
		wasSuspected := p.suspected
		if p.check() {
			p.pingedAt = time.Now()
			p.sincePing = 0
			p.pingPending = ping(p.lossTimeout()) == nil // the queue may be full
		}
		if p.suspected != wasSuspected {
			notify(p.suspected)
		}
	}
}
