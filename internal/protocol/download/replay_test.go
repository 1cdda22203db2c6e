package download

import (
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

type onDuty struct{ Duty }

func (onDuty) Serves(uint16) bool { return true }

// A result is the outcome of a replay.
type result struct {
	continued, requested bool
	took                 time.Duration
}

// replayAll inherits downloads of the given sizes, a millisecond apart. Their service reads each at rate bytes a
// second. It also returns the most that were read at a time.
func replayAll(rate int, sizes ...int64) (results []result, mostReading int) {
	const chunk = 4 << 20
	b := NewBackend(onDuty{}, slog.New(slog.DiscardHandler))
	results = make([]result, len(sizes))
	var mu sync.Mutex
	var reading int
	var all sync.WaitGroup
	serve := func(r *Replay, size int64) {
		mu.Lock()
		reading++
		mostReading = max(mostReading, reading)
		mu.Unlock()
		for ; size > 0 && r.ctx.Err() == nil; size -= chunk {
			select {
			case <-time.After(chunk * time.Second / time.Duration(rate)):
				time.Sleep(r.Advance(int(min(size, chunk))))
			case <-r.ctx.Done():
			}
		}
		mu.Lock()
		defer mu.Unlock()
		reading--
		r.Confirm()
	}

	for i, size := range sizes {
		all.Go(func() {
			began, r := time.Now(), b.NewReplay(&Checkpoint{Progress: Progress{Covered: size}}, 80)
			results[i].continued = r.Run(func() bool {
				results[i].requested = true
				all.Go(func() { serve(r, size) })
				return true
			}) == nil
			results[i].took = time.Since(began)
		})
		time.Sleep(time.Millisecond)
	}
	all.Wait()
	return results, mostReading
}

// TestReplaysAreBounded inherits 100 halves of a gigabyte, and then ten ordinary downloads.
func TestReplaysAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large, ordinary = 500_000_000, 20_000_000
		var sizes []int64
		for i := range 110 {
			sizes = append(sizes, map[bool]int64{true: large, false: ordinary}[i < 100])
		}
		results, mostReading := replayAll(1<<32, sizes...)

		continued, refusedAtOnce := 0, 0
		for i, r := range results {
			switch {
			case r.took > replayTimeout:
				t.Errorf("download %d waited %v, want at most %v", i, r.took, replayTimeout)
			case sizes[i] == ordinary && (!r.continued || r.took > 15*time.Second):
				t.Errorf("ordinary download %d: %+v, want it continued within 15s", i, r)
			case sizes[i] == large && r.continued:
				continued++
			case r.took == 0 && !r.requested:
				refusedAtOnce++
			}
		}
		if most := int(replayRate * 60 / large); continued < most-maxReplays || continued > most || refusedAtOnce != 100-most {
			t.Errorf("%d large downloads continued, and %d were refused immediately; want up to %d, and the others", continued, refusedAtOnce, most)
		}
		if mostReading != maxReplays {
			t.Errorf("%d downloads were read at a time, want %d", mostReading, maxReplays)
		}
	})
}

// TestSlowReplay checks that only a replay that cannot finish in time is refused, and early.
func TestSlowReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results, _ := replayAll(4<<20, 50*4<<20, 75*4<<20)
		if r := results[0]; !r.continued {
			t.Errorf("a replay of 50s: %+v, want it continued", r)
		}
		if r := results[1]; r.continued || r.took > progressInterval {
			t.Errorf("a replay of 75s: %+v, want a refusal within %v", r, progressInterval)
		}
	})
}
