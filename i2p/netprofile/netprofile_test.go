package netprofile

import (
	"slices"
	"testing"
	"time"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func checkRange(t *testing.T, what string, got, low, high float64) {
	t.Helper()
	if got < low || got > high {
		t.Errorf("%s = %.4f, want %v to %v", what, got, low, high)
	}
}

// The figures are those of DESIGN.md.
func TestPublicRoundTrips(t *testing.T) {
	const visitors = 20_000
	var seconds []float64
	for n := range visitors {
		sent := start.Add(time.Duration(n) * time.Second)
		path := Public().NewPath(uint64(n), sent)
		arrival, there := path.ToSite(sent, 100)
		reply, back := path.ToVisitor(arrival, 100)
		if there && back {
			seconds = append(seconds, reply.Sub(sent).Seconds())
		}
	}
	slices.Sort(seconds)
	quantile := func(q float64) float64 { return seconds[int(q*float64(len(seconds)))] }
	checkRange(t, "share of lost round trips", 1-float64(len(seconds))/visitors, 0.035, 0.045)
	checkRange(t, "5th percentile", quantile(0.05), 0.7, 0.9)
	checkRange(t, "median", quantile(0.5), 1.8, 2)
	checkRange(t, "95th percentile", quantile(0.95), 4.8, 5.6)
	checkRange(t, "99th percentile", quantile(0.99), 7.5, 10)
}

func TestPathKeepsOrderAndRate(t *testing.T) {
	const size = 1000
	slow := 0
	for seed := range uint64(500) {
		profile := Public()
		profile.Jitter, profile.PausesPerHour, profile.RedrawInterval = 0, 0, 0
		path := profile.NewPath(seed, start)
		var arrivals []time.Time
		for range 1000 {
			if arrival, delivered := path.ToVisitor(start, size); delivered {
				arrivals = append(arrivals, arrival)
			}
		}
		if !slices.IsSortedFunc(arrivals, time.Time.Compare) {
			t.Fatalf("seed %d: messages arrive out of order", seed)
		}
		rate := size * float64(len(arrivals)-1) / arrivals[len(arrivals)-1].Sub(arrivals[0]).Seconds()
		checkRange(t, "bytes per second", rate, 4_000, 50_001)
		if rate < 31_000 {
			slow++
		}
	}
	checkRange(t, "share of slow visitors", float64(slow)/500, 0.15, 0.25)
}

func TestRoundTripIsDrawnAgain(t *testing.T) {
	path := Public().NewPath(1, start)
	changes, previous := 0, path.RoundTrip()
	for second := range 3600 {
		path.ToSite(start.Add(time.Duration(second)*time.Second), 100)
		if path.RoundTrip() != previous {
			changes++
		}
		previous = path.RoundTrip()
	}
	if changes != 6 {
		t.Errorf("changes of the round trip in an hour = %d, want 6", changes)
	}
}

func TestZeroProfileIsPerfect(t *testing.T) {
	path := Profile{}.NewPath(1, start)
	for second := range 100 {
		sent := start.Add(time.Duration(second) * time.Second)
		if arrival, delivered := path.ToVisitor(sent, 60_000); !delivered || !arrival.Equal(sent) {
			t.Fatalf("message arrives after %v (delivered: %t), want immediately", arrival.Sub(sent), delivered)
		}
	}
}
