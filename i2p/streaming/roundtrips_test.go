package streaming

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/streaming/roundtrips"
)

// TestRoundTripsCountEachVisitorOnce has visitors at several distances. The nearest opens the most streams, and
// each of them is slower at first, and faster after its first minute.
func TestRoundTripsCountEachVisitorOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUniformWire(1)
		site := w.add(t, Config{})
		answerOnce(t, site)
		var want roundtrips.Histogram
		for distance, streams := range map[time.Duration]int{500 * time.Millisecond: 20, 1400 * time.Millisecond: 1, 4300 * time.Millisecond: 1} {
			visitor := w.add(t, Config{})
			visitAt := func(distance time.Duration) {
				w.set(func() { visitor.distance = distance })
				if visit(visitor, site) == nil {
					t.Fatalf("a visit at a distance of %v has failed", distance)
				}
				time.Sleep(distance + time.Second) // for its ack
			}
			visitAt(distance + time.Second)
			for range streams {
				visitAt(distance)
			}
			time.Sleep(2 * roundTripPeriod)
			visitAt(0)

			want[roundtrips.BucketOf(distance+2*w.delay)]++
			if got := visitor.Stats().RoundTrips; got != (roundtrips.Histogram{}) {
				t.Errorf("round trips of a stack that only dials = %v, want none", got)
			}
		}
		if got := site.Stats().RoundTrips; got != want {
			t.Errorf("round trips = %v, want %v", got, want)
		}
	})
}
