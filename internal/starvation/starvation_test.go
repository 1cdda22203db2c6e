package starvation

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// A schedule returns the first moment from due on at which the process runs.
type schedule func(due time.Duration) time.Duration

func healthy(due time.Duration) time.Duration { return due + 2*time.Millisecond }

// quota lets the process run at the beginning of each period.
func quota(running, period time.Duration) schedule {
	return func(due time.Duration) time.Duration {
		if due%period < running {
			return due
		}
		return due.Truncate(period) + period
	}
}

// pause stops the process once.
func pause(from, length time.Duration) schedule {
	return func(due time.Duration) time.Duration {
		if due >= from && due < from+length {
			return from + length
		}
		return due
	}
}

// play feeds d the timers of a process for the given time, and returns for how long it was starved.
func play(d *Detector, runs schedule, length time.Duration) (starvedFor time.Duration) {
	random := rand.New(rand.NewPCG(1, 2))
	for now := time.Duration(0); now < length; {
		interval := meanInterval/2 + time.Duration(random.Int64N(int64(meanInterval)))
		took := runs(now+interval) - now
		d.record(interval, took)
		now += took

		if _, starved := d.Starved(); starved {
			starvedFor += took
		}
	}
	return starvedFor
}

func TestStarvationBeginsAndEnds(t *testing.T) {
	for name, runs := range map[string]schedule{
		"80 ms in each second": quota(80*time.Millisecond, time.Second),
		"30 ms in each 1.5 s":  quota(30*time.Millisecond, 1500*time.Millisecond),
		"0.3 s in each 4.3 s":  quota(300*time.Millisecond, 4300*time.Millisecond),
	} {
		t.Run(name, func(t *testing.T) {
			var d Detector
			play(&d, healthy, time.Hour)
			play(&d, runs, time.Minute)
			if delay, starved := d.Starved(); !starved || delay < lateDelay {
				t.Fatalf("after a minute, Starved() = %v, %v, want at least %v, true", delay, starved, lateDelay)
			}

			if got := play(&d, runs, time.Hour); got < time.Hour {
				t.Errorf("starved for %v of the next hour, want all of it", got)
			}

			if got := play(&d, healthy, time.Hour); got > time.Minute {
				t.Errorf("starved for %v after the recovery, want at most a minute", got)
			}
		})
	}
}

func TestPausesAreNoStarvation(t *testing.T) {
	for name, runs := range map[string]schedule{
		"a pause at the start":  pause(0, 2*time.Minute),
		"a suspend of an hour":  pause(5*time.Minute, time.Hour),
		"10 s in each minute":   quota(50*time.Second, time.Minute),
		"a busy processor":      func(due time.Duration) time.Duration { return due + 50*time.Millisecond },
		"half a minute of load": func(due time.Duration) time.Duration { return max(due, min(due+time.Second, 30*time.Second)) },
	} {
		if got := play(new(Detector), runs, 2*time.Hour); got != 0 {
			t.Errorf("%s: starved for %v, want never", name, got)
		}
	}
}

func TestRunEndsStarvation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d Detector
		if play(&d, quota(0, time.Second), time.Hour) == 0 {
			t.Fatal("the detector is not starved before Run")
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		d.Run(ctx)
		if delay, starved := d.Starved(); starved {
			t.Errorf("after a minute of punctual timers, Starved() = %v, true, want false", delay)
		}
	})
}
