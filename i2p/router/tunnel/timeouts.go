package tunnel

import "time"

// All reply timeouts are derived from the round trips that the same pool has measured. Pools share
// no estimate, so that delaying the tunnels of one does not affect the timing of another. The
// package's other durations are lifetimes and rate limits of the protocol, or random delays.
const (
	// connectTimeout allows for a handshake with several lost segments. It does not count
	// towards the build timeout.
	connectTimeout = 10 * time.Second

	// The lower bounds are generous because any hop may first have to look up and dial the next
	// hop.
	minBuildTimeout = 10 * time.Second
	maxBuildTimeout = 30 * time.Second
	minHedgeDelay   = 4 * time.Second

	minTestTimeout     = 2 * time.Second
	initialTestTimeout = 5 * time.Second
	maxTestTimeout     = 10 * time.Second
	// sharedEndDelay is added for a pair with one far end. i2pd holds such a message for about a second, or longer.
	sharedEndDelay = 5 * time.Second
	// testLifetime is how long a late test message still counts and is measured.
	testLifetime = 30 * time.Second
)

// buildTimeoutLocked returns how long the hops of a new tunnel have to reply.
func (p *Pool) buildTimeoutLocked(s *side) time.Duration {
	if p.buildRTT.Smoothed() == 0 && s.failures%suspectAfterFailures == suspectAfterFailures-1 {
		return maxBuildTimeout // perhaps every reply was too late to be measured
	}
	return min(max(2*p.buildRTT.Timeout(0), 2*p.testRTT.Timeout(0), minBuildTimeout), maxBuildTimeout)
}

// hedgeDelayLocked returns how long a pool that lacks tunnels waits for a build before it also
// tries other hops. The first build may still succeed.
func (p *Pool) hedgeDelayLocked() time.Duration {
	return min(max(p.buildRTT.Timeout(0), minHedgeDelay), minBuildTimeout)
}

// testTimeoutLocked returns how long a test of a pair may take.
func (p *Pool) testTimeoutLocked(pair pair) time.Duration {
	defaultTimeout := p.testRTT.Timeout(max(p.buildRTT.Timeout(0), initialTestTimeout/2))
	timeout := min(max(2*pair.in.rtt.Timeout(defaultTimeout), 2*pair.out.rtt.Timeout(defaultTimeout), minTestTimeout), maxTestTimeout)
	if pair.sharesFarEnd() {
		return timeout + sharedEndDelay
	}
	return timeout
}
