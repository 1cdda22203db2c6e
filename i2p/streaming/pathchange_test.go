package streaming

import (
	"io"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/switches"
)

// A pathChange is a response whose tunnel dies, and is replaced by one with another round trip.
type pathChange struct {
	size          int
	firstLost     uint32 // from this packet on, everything is lost for one round trip
	before, after time.Duration
	seed          uint64 // decides the order in which a burst arrives
}

// duration returns how long the visitor waits for the end of the response.
func (c pathChange) duration(t *testing.T) (took time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		w := newUniformWire(c.seed)
		w.jitter = 10 * time.Microsecond // the scheduler would order simultaneous packets
		w.delay = c.before / 2
		site := w.add(t, Config{})
		dialled, accepted := connect(t, w.add(t, Config{}), site)
		time.Sleep(10 * time.Second)

		var diedAt time.Time
		replace := func() { w.set(func() { w.delay = c.after / 2 }) }
		drop := func(from *end, p *Packet) bool {
			if from != site || p.Seq < c.firstLost {
				return false
			}
			if diedAt.IsZero() {
				diedAt = time.Now()
				time.AfterFunc(c.before*3/2, replace)
			}
			return time.Since(diedAt) < c.before
		}
		w.set(func() { w.drop = drop })

		start := time.Now()
		go func() {
			accepted.Write(make([]byte, c.size))
			accepted.Close()
		}()
		dialled.SetReadDeadline(start.Add(time.Hour))
		if body, err := io.ReadAll(dialled); err != nil || len(body) != c.size {
			t.Errorf("%+v: read %d bytes, %v; want the whole response", c, len(body), err)
		}
		took = time.Since(start)

		dialled.Close()
		time.Sleep(time.Minute)
	})
	return took
}

// check compares the response with the same one, and the same loss, on the slower of the two paths.
func (c pathChange) check(t *testing.T, maxFactor float64) (factor float64) {
	t.Helper()
	slower := c
	slower.before = max(c.before, c.after)
	slower.after = slower.before

	got, control := c.duration(t), slower.duration(t)
	factor = got.Seconds() / control.Seconds()
	if factor > maxFactor {
		t.Errorf("%+v: the response took %v, want at most %v times the %v of the slower path", c, got, maxFactor, control)
	}
	return factor
}

// TestFasterPathStallsNoPage covers acks of retransmissions that come within half of the shortest known round trip.
func TestFasterPathStallsNoPage(t *testing.T) {
	pathChange{size: 30_000, firstLost: 4, before: 2 * time.Second, after: 900 * time.Millisecond}.check(t, 1)
	pathChange{size: 30_000, firstLost: 4, before: 4 * time.Second, after: 1600 * time.Millisecond}.check(t, 1)
}

// TestShortTimeoutStallsNoPage covers a timeout that is shorter than the wait for older segments. That needs a certain order
// of the packets.
func TestShortTimeoutStallsNoPage(t *testing.T) {
	for seed := range uint64(50) {
		pathChange{size: 78_200, firstLost: 21, before: 304 * time.Millisecond, after: 123 * time.Millisecond, seed: seed}.check(t, 2)
	}
}

// TestAnyChangeOfPath checks that a response takes at most twice as long as on the slower path, whatever the
// round trips before and after a loss.
func TestAnyChangeOfPath(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const shortest, longest = 100 * time.Millisecond, 12 * time.Second
	worst := 0.0
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		roundTrip := func() time.Duration {
			return time.Duration(float64(shortest) * math.Pow(float64(longest/shortest), random.Float64()))
		}
		packets := 2 + random.IntN(80)
		c := pathChange{
			size:      packets * 1700,
			firstLost: 1 + random.Uint32N(uint32(packets)),
			before:    roundTrip(),
			after:     roundTrip(),
			seed:      seed,
		}
		worst = max(worst, c.check(t, 2))
	}
	t.Logf("the largest factor is %.2f", worst)
}
