package roundtrips

import (
	"testing"
	"time"
)

func TestSummary(t *testing.T) {
	var h Histogram
	for i := 1; i <= 100; i++ {
		if s := h.Summary(); (s != nil) != (i > MinVisitors) {
			t.Fatalf("summary of %d visitors = %+v, want one from %d on", i-1, s, MinVisitors)
		}
		h[BucketOf(time.Duration(i)*50*time.Millisecond)]++
	}
	if got, want := *h.Summary(), (Summary{Visitors: 100, P5: 0.4, P25: 1.3, Median: 2.5, P75: 4, P95: 5}); got != want {
		t.Errorf("summary = %+v, want %+v", got, want)
	}

	var stalled Histogram
	stalled[BucketOf(time.Hour)] = 100
	h.Add(stalled)
	if got := *h.Summary(); got.Visitors != 200 || got.Median != 5 || got.P75 != 30 {
		t.Errorf("summary with as many stalled visitors = %+v, want 200 visitors, a median of 5 and the last bound above it", got)
	}
}
