package ratchet

import (
	"cmp"
	"time"
)

const (
	// initialRoundTrip is typical of twelve hops on the public network.
	initialRoundTrip = 1500 * time.Millisecond
	// maxRoundTrip limits the effect of a slow or dishonest peer on our timers.
	maxRoundTrip = 8 * time.Second
)

// RoundTrip returns the smoothed round-trip time to the peer, measured by handshakes and
// acknowledgements. It is 1.5 s before the first sample.
func (x *Session) RoundTrip() time.Duration {
	x.mu.Lock()
	defer x.mu.Unlock()
	return cmp.Or(x.rtt.Smoothed(), initialRoundTrip)
}

// measure adds a sample. An idle i2pd acknowledges only with its next message, so a long sample may
// be idle time, and raises the estimate by a limited step.
func (x *Session) measure(sample time.Duration) {
	if sample > maxRoundTrip {
		return
	}
	if smoothed := x.rtt.Smoothed(); smoothed > 0 {
		sample = min(sample, 3*smoothed+100*time.Millisecond)
	}
	x.rtt.Add(sample)
}

// timeout returns the given multiple of the measured round-trip time, but at least minimum.
func (x *Session) timeout(minimum time.Duration, roundTrips int) time.Duration {
	return max(minimum, time.Duration(roundTrips)*x.rtt.Smoothed())
}
