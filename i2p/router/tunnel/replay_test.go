package tunnel

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"
)

// TestReplayFilter checks that the filter remembers every value in its window, has few false
// positives, and stays within its capacity.
func TestReplayFilter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := replayFilter{window: 10 * time.Minute, capacity: 1 << 16}
		value := func(i int) []byte { return binary.BigEndian.AppendUint64(make([]byte, 8), uint64(i)) }
		const perWindow = 20_000         // values per window
		falsePositives := map[int]bool{} // these were never admitted, so a copy is no replay
		for i := range 6 * perWindow {
			if f.seen(value(i)) {
				falsePositives[i] = true
			}
			if i%10 == 0 {
				time.Sleep(f.window / perWindow * 10)
			}
			old := i - perWindow + 100
			admitted := old >= 0 && !falsePositives[old]
			if i%7 == 0 && admitted && !f.seen(value(old)) {
				t.Fatalf("value %d is within the window, but forgotten at value %d", old, i)
			}
		}
		if len(falsePositives) > 1 {
			t.Errorf("%d of %d new values were reported as seen, want at most 1", len(falsePositives), 6*perWindow)
		}
		for i := range 300_000 { // a flood
			f.seen(value(1<<40 + i))
		}
		if f.total > f.capacity || !f.seen(value(1<<40+299_999)) || !f.seen(value(1<<40+290_000)) {
			t.Errorf("the filter has room for %d values, want at most %d, with the most recent ones remembered", f.total, f.capacity)
		}
	})
}
