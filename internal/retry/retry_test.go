package retry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		durations := map[time.Duration]bool{}
		for range 20 {
			start := time.Now()
			if !Pause(t.Context(), time.Minute) {
				t.Fatal("Pause = false, want true")
			}
			took := time.Since(start)
			if took < 30*time.Second || took >= time.Minute {
				t.Errorf("Pause took %v, want 30s to 1m", took)
			}
			durations[took] = true
		}
		if len(durations) < 10 {
			t.Errorf("20 pauses had %d distinct durations, want at least 10", len(durations))
		}
	})
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		if Sleep(ctx, time.Minute) || time.Since(start) != time.Second {
			t.Errorf("Sleep returned after %v, want false after 1s", time.Since(start))
		}
	})
}

func TestBackoff(t *testing.T) {
	b := Backoff{Min: time.Second, Max: 3 * time.Second}
	for range 2 {
		for _, want := range []time.Duration{time.Second, 2 * time.Second, 3 * time.Second, 3 * time.Second} {
			if got := b.Next(); got != want {
				t.Errorf("Next = %v, want %v", got, want)
			}
		}
		b.Reset()
	}
}
