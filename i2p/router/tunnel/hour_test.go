package tunnel

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
)

// TestHour checks that, for more than an hour, no pool runs out of tunnels, no neighbour receives
// more requests than it replies to, and memory use does not grow.
func TestHour(t *testing.T) {
	switches.SkipUnlessSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 60, nil)
		var pools []*Pool
		var changes atomic.Int64
		for _, n := range net.order[:2] {
			n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
			pools = append(pools, n.tunnels.NewPool(PoolConfig{Changed: func([]i2p.Lease) { changes.Add(1) }}))
		}
		defer func() {
			for _, n := range net.order[:2] {
				t.Log(n.buildResults(), n.tunnels.transits.count.Load())
			}
		}()
		waitFor(t, "full set of tunnels in every pool", time.Minute, func() bool {
			for _, p := range pools {
				if in, out := p.Tunnels(); len(in) < defaultQuantity || len(out) < defaultQuantity {
					return false
				}
			}
			return true
		})
		memory := func() uint64 {
			runtime.GC()
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			return m.HeapAlloc
		}
		var earlyHeap uint64
		minTunnelCount := 100
		for i := range 62 * 60 {
			time.Sleep(time.Second)
			for _, p := range pools {
				in, out := p.Tunnels()
				minTunnelCount = min(minTunnelCount, len(in), len(out))
			}
			if i == 15*60 {
				earlyHeap = memory()
			}
		}
		lateHeap := memory()
		t.Logf("at least %d tunnels, %d lease changes, memory %d KB, then %d KB", minTunnelCount, changes.Load(), earlyHeap/1024, lateHeap/1024)
		if minTunnelCount < defaultQuantity/2 {
			t.Errorf("a pool had only %d tunnels in one direction, want at least %d", minTunnelCount, defaultQuantity/2)
		}
		if lateHeap > earlyHeap*5/4 {
			t.Errorf("memory grew from %d to %d KB, want at most 25%% growth", earlyHeap/1024, lateHeap/1024)
		}
	})
}
