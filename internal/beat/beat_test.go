package beat

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestUntil(t *testing.T) {
	const ms = time.Millisecond
	for past, want := range map[time.Duration]time.Duration{0: 1000 * ms, 1 * ms: 999 * ms, 499 * ms: 501 * ms, 500 * ms: 1500 * ms, 999 * ms: 1001 * ms} {
		if got := Until(time.Unix(100, 0).Add(past), time.Second); got != want {
			t.Errorf("Until(%v past a second) = %v, want %v", past, got, want)
		}
	}
}

func TestSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithCancel(t.Context())
		time.Sleep(70 * time.Millisecond)
		if !Sleep(ctx, time.Second) || time.Since(start) != time.Second {
			t.Errorf("Sleep returned after %v, want 1s", time.Since(start))
		}
		cancel()
		if Sleep(ctx, time.Second) {
			t.Error("Sleep = true after cancel, want false")
		}
	})
}

// TestTicksCoincide checks that tickers started at different times wake the process at the same
// instants.
func TestTicksCoincide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		wakeUps := map[int64]int{}
		done := make(chan struct{})
		for _, interval := range []time.Duration{time.Second / 16, time.Second / 16, time.Second / 4} {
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
