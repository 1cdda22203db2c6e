package endpoint_test

import (
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/sessiontest"
)

// A cost is what a site spends on new visitors. Allocations are a proxy for CPU time, which a test
// cannot assert on.
type cost struct{ storedPerVisitor, allocationsPerVisitor, heap int64 }

// A countingStore counts the bytes that are written to it.
type countingStore struct {
	ratchet.Store
	written atomic.Int64
}

func (s *countingStore) Put(key uint64, value []byte) error {
	s.written.Add(int64(len(value)))
	return s.Store.Put(key, value)
}

// newcomerCost sends a site first messages from perSecond new Destinations per second for two
// seconds, and returns the cost.
func newcomerCost(t *testing.T, perSecond int64) (c cost) {
	synctest.Test(t, func(t *testing.T) {
		store := &countingStore{Store: ratchet.NewCopyStore(nil)}
		site := sessiontest.New(t, ratchet.Config{Store: store, MaxSessions: 150, MaxNewPerSecond: 2000}, nil)
		l := site.Endpoint().Connect("", &sink{})
		messages := make([][]byte, 2*perSecond)
		for i := range messages {
			messages[i] = sessiontest.New(t, ratchet.Config{}, nil).Message(site, payload.Payload{})
		}
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		defer debug.SetMemoryLimit(debug.SetMemoryLimit(int64(before.Sys-before.HeapReleased) + 16<<20))
		for _, m := range messages {
			l.Receive(m)
			time.Sleep(time.Second / time.Duration(perSecond))
		}
		time.Sleep(time.Second)
		runtime.GC()
		runtime.ReadMemStats(&after)
		n := int64(len(messages))
		c = cost{store.written.Load() / n, int64(after.Mallocs-before.Mallocs) / n, int64(after.HeapAlloc) - int64(before.HeapAlloc)}
		runtime.KeepAlive(messages)
	})
	return c
}

// TestStrangersCostIsConstant checks that the cost per new visitor stays the same at ten times the
// rate, and that MaxSessions bounds the memory.
func TestStrangersCostIsConstant(t *testing.T) {
	switches.SkipUnlessLong(t) // 2,200 handshakes
	baseline, tenfold := newcomerCost(t, 100), newcomerCost(t, 1000)
	t.Logf("100 a second: %+v; 1,000 a second: %+v", baseline, tenfold)
	if tenfold.storedPerVisitor > baseline.storedPerVisitor*5/4 || tenfold.allocationsPerVisitor > baseline.allocationsPerVisitor*5/4 || tenfold.heap > 150*30_000 {
		t.Errorf("cost at ten times the rate = %+v, want at most 25%% above %+v per visitor, and a heap of at most 4.5 MB", tenfold, baseline)
	}
}
