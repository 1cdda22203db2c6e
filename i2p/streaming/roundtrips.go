package streaming

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/streaming/roundtrips"
)

// Each visitor counts once, with the shortest round trip of its first minute. That leaves out queues, pauses
// and a lookup of its LeaseSet, and ends before most visitors have changed their tunnels.
const roundTripPeriod = time.Minute

// A roundTripCensus counts the visitors by their round trip.
type roundTripCensus struct {
	mu        sync.Mutex
	histogram roundtrips.Histogram
}

// A censusEntry is what a roundTripCensus has counted for a visitor. The census's lock guards it.
type censusEntry struct {
	isCounted bool
	bucket    int
	since     time.Duration
}

func (c *roundTripCensus) record(visitor *censusEntry, rtt, now time.Duration) {
	bucket := roundtrips.BucketOf(rtt)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case !visitor.isCounted:
		visitor.isCounted = true
		visitor.since = now
	case bucket >= visitor.bucket, now-visitor.since > roundTripPeriod:
		return
	default:
		c.histogram[visitor.bucket]--
	}
	visitor.bucket = bucket
	c.histogram[bucket]++
}

func (c *roundTripCensus) read() roundtrips.Histogram {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.histogram
}

// countRoundTripLocked records an unambiguous round trip, if the peer has opened the stream.
func (st *Stream) countRoundTripLocked(rtt, now time.Duration) {
	if st.dialled == nil && now-st.openedAt <= roundTripPeriod { // long transfers need not take the lock
		st.stack.census.record(&st.meter.census, rtt, now)
	}
}
