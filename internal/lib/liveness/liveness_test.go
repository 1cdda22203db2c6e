package liveness

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestTicksCoincide checks that tickers started at different times wake the process at the same
// instants.
func TestTicksCoincide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		wakeUps := map[int64]int{}
		done := make(chan struct{})
		for _, interval := range []time.Duration{CheckInterval, CheckInterval, 4 * CheckInterval} {
			time.Sleep(7 * time.Millisecond)
			go func() {
				for now := range Ticks(done, interval) {
					mu.Lock()
					wakeUps[now.UnixNano()]++
					mu.Unlock()
				}
			}()
		}
		time.Sleep(time.Second)
		close(done)
		synctest.Wait()
		ticks := 0
		for _, n := range wakeUps {
			ticks += n
		}
		if len(wakeUps) != 16 || ticks != 36 {
			t.Errorf("%d ticks in %d wake-ups, want 36 in 16", ticks, len(wakeUps))
		}
	})
}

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
