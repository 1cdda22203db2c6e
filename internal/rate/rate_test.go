package rate

import (
	"testing"
	"time"
)

var start = time.Unix(1_800_000_000, 0)

// drain returns how many events the bucket allows at one time.
func drain(b *Bucket, now time.Time, l Limit) (n int) {
	for b.Allow(now, l) {
		n++
	}
	return n
}

func TestAllow(t *testing.T) {
	for _, c := range []struct {
		perSecond          float64
		burst              time.Duration
		first, afterSecond int
	}{
		{50, time.Second, 50, 50},
		{3, time.Second, 3, 3},
		{8, 4 * time.Second, 32, 8},
		{0.25, time.Second, 1, 0},
		{0, time.Second, 0, 0},
		{-1, time.Second, 0, 0},
	} {
		var b Bucket
		l := PerSecond(c.perSecond, c.burst)
		got := [...]int{drain(&b, start, l), drain(&b, start.Add(time.Second), l), drain(&b, start.Add(time.Hour), l)}
		if want := [...]int{c.first, c.afterSecond, c.first}; got != want {
			t.Errorf("%v per second with a burst of %v: events at first, after a second and after an hour = %v, want %v", c.perSecond, c.burst, got, want)
		}
	}
}

func TestReserve(t *testing.T) {
	var b Bucket
	l := Limit{Cost: time.Second, Capacity: 3 * time.Second}
	for i, want := range []time.Duration{-2 * time.Second, -time.Second, 0, time.Second, 2 * time.Second} {
		if got := b.Reserve(start, l).Sub(start); got != want {
			t.Errorf("delay of event %d = %v, want %v", i, got, want)
		}
	}
	if b.Allow(start.Add(2*time.Second), l) {
		t.Error("Allow = true while earlier events have reserved all tokens, want false")
	}
}

func TestChargeLimitsDebt(t *testing.T) {
	var b Bucket
	l := PerSecond(10, time.Second)
	for range 1000 {
		b.Charge(start, l, 2*time.Second)
	}
	got := [...]int{drain(&b, start.Add(2*time.Second), l), drain(&b, start.Add(3*time.Second), l)}
	if want := [...]int{0, 10}; got != want {
		t.Errorf("events after 2 s and 3 s = %v, want %v", got, want)
	}
}

func TestNoAllocation(t *testing.T) {
	var b SharedBucket
	l := PerSecond(10, time.Second)
	if n := testing.AllocsPerRun(100, func() { b.Allow(start, l); b.Reserve(start, l); b.Charge(start, l, 0) }); n > 0 {
		t.Errorf("%v allocations, want 0", n)
	}
}
