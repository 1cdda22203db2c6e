package retry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		times := map[time.Duration]bool{}
		for range 20 {
			began := time.Now()
			if !Pause(t.Context(), time.Minute) {
				t.Fatal("it ended early")
			}
			took := time.Since(began)
			if took < 30*time.Second || took >= time.Minute {
				t.Errorf("waited %v", took)
			}
			times[took] = true
		}
		if len(times) < 10 {
			t.Errorf("20 pauses had %d lengths", len(times))
		}
	})
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		if Sleep(ctx, time.Minute) || time.Since(began) != time.Second {
			t.Errorf("waited %v", time.Since(began))
		}
	})
}
