package streaming

import (
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
)

// TestLimitRefusesInACrowd checks that the crowd ignores a stream that a limit has refused, and that
// therefore has no bundle.
func TestLimitRefusesInACrowd(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const seconds = 45
	runTown(t, townConfig{rate: 40_000, limits: Limits{PerMinute: 5}}, func(t *testing.T, tn *town) {
		tn.settleIn()
		tn.running.Go(func() {
			visitor := tn.newVisitor()
			for range seconds {
				tn.get(visitor, 100, false)
				time.Sleep(time.Second)
			}
		})
		tn.offer(2*tn.capacity(), seconds*time.Second, nil, 0)

		stats := tn.site.Stats()
		if limited := stats.Refused - stats.Shed; stats.Shed == 0 || limited == 0 {
			t.Errorf("the crowd refused %d streams and the limit %d, want some of each", stats.Shed, limited)
		}
		if stats.Faults != 0 {
			t.Errorf("Faults = %d, want 0", stats.Faults)
		}
	})
}
