package liveness

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestShortRoundTrip checks that the round-trip time is measured exactly, even if it is shorter
// than the check interval.
func TestShortRoundTrip(t *testing.T) {
	const roundTrip = 40 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		var p Pulse
		done := make(chan struct{})
		time.AfterFunc(5*time.Second+time.Millisecond, func() { close(done) })
		p.Watch(done, func(time.Duration) error {
			time.AfterFunc(roundTrip, func() { p.Received(); p.Answered() })
			return nil
		}, func(bool) { t.Error("Watch suspected a responsive peer") })
		if got := p.rtt.Smoothed(); got != roundTrip {
			t.Errorf("smoothed RTT = %v, want %v", got, roundTrip)
		}
	})
}
