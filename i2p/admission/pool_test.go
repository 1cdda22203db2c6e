package admission

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

func TestPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var history History
		pool := NewPool(20, &history)
		revoked := map[i2p.Hash]int{}
		take := func(visitor i2p.Hash, times int) (taken int) {
			for range times {
				if pool.Hold(visitor, func() { revoked[visitor]++ }).Grow(1) {
					taken++
				}
			}
			return taken
		}
		greedy, other, known := i2p.Hash{1}, i2p.Hash{2}, i2p.Hash{3}
		history.Served(known)
		if got := take(greedy, 30); got != 20 {
			t.Errorf("the first visitor got %d, want all 20", got)
		}
		if got := take(other, 30); got != 10 || revoked[greedy] != 10 {
			t.Errorf("the second newcomer got %d and displaced %d, want half", got, revoked[greedy])
		}
		if got := take(known, 30); got < 16 || got == 20 {
			t.Errorf("a known visitor got %d, want most but not all", got)
		}
		if pool.Hold(known, nil).GrowIfSpare(1) {
			t.Error("GrowIfSpare succeeded in a full Pool")
		}
		time.Sleep(time.Minute)
		if got := take(i2p.Hash{4}, 1); got != 1 || pool.used != 20 {
			t.Errorf("a later newcomer got %d, and %d are used; want 1 and 20", got, pool.used)
		}
	})
}

func TestBlocksExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		forGood, forAnHour := i2p.Hash{1}, i2p.Hash{2}
		b := Blocks{forGood: {}, forAnHour: time.Now().Add(time.Hour)}
		if !b.Has(forGood) || !b.Has(forAnHour) || b.Has(i2p.Hash{3}) {
			t.Errorf("Has disagrees with %v", b)
		}
		time.Sleep(time.Hour)
		if current := b.Current(); len(current) != 1 || !current.Has(forGood) {
			t.Errorf("blocks after an hour = %v, want only the one for good", current)
		}
	})
}
