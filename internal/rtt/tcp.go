package rtt

import "time"

// maxRoundTrip caps the round trip used to extend a timeout, since it may be an outlier or a value
// reported by a peer.
const maxRoundTrip = time.Second

// Silence returns how long a TCP connection with heartbeats may be silent. base is the timeout for
// a round-trip time of zero. TCP retransmits after one round trip plus 200 ms and then backs off,
// so a segment that is lost three times is delayed by 1.4 s plus seven round trips. A base of 2 s
// covers that delay if heartbeats are 0.5 s apart.
func Silence(base, roundTrip time.Duration) time.Duration {
	return base + 8*min(roundTrip, maxRoundTrip)
}

// Reconnect returns how long a peer may take to replace a broken connection. base is the timeout
// for a round-trip time of zero. It adds one round trip each for detecting the failure, TCP, TLS,
// HTTP/2 and the first message.
func Reconnect(base, roundTrip time.Duration) time.Duration {
	return base + 5*min(roundTrip, maxRoundTrip)
}
