package ratchet

import (
	"runtime"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// established returns two sides that have completed a handshake.
func established(t tester, config Config) (a, b *side) {
	a, b = newSide(t, config), newSide(t, config)
	completeHandshake(t, a, b)
	return a, b
}

func completeHandshake(t tester, a, b *side) {
	t.Helper()
	a.dial(t, b)
	b.open(t, a.seal(t, 1, Options{}))
	a.open(t, b.seal(t, 1, Options{}))
	b.open(t, a.seal(t, 2, Options{}))
}

// BenchmarkSealOpen uses messages of 1,900 bytes, which fill two tunnel messages.
func BenchmarkSealOpen(b *testing.B) {
	benchmarkSealOpen(b, newSide(b, Config{}), newSide(b, Config{}))
}

// BenchmarkSealOpenStored is like BenchmarkSealOpen, with sessions that outlive the process, as a
// site's do.
func BenchmarkSealOpenStored(b *testing.B) {
	stored := func() Config { return Config{Store: NewCopyStore(nil), Owner: 1} }
	benchmarkSealOpen(b, newSide(b, stored()), newSide(b, stored()))
}

func benchmarkSealOpen(b *testing.B, a, c *side) {
	completeHandshake(b, a, c)
	cloves := []Clove{{Delivery: ToDestination, Type: TypeData, Body: make([]byte, 1800)}}
	buffer := make([]byte, 0, 4096)
	b.SetBytes(1800)
	b.ReportAllocs()
	for b.Loop() {
		garlic, err := a.session.Seal(buffer, cloves, Options{})
		if err != nil {
			b.Fatal(err)
		}
		if err := c.Open(garlic, &c.m); err != nil {
			b.Fatal(err)
		}
		if c.session.Due() {
			a.open(b, c.seal(b, 0, Options{}))
		}
	}
}

// BenchmarkSessionMemory measures the memory of a session that its peer may use again at any
// moment: after a few messages, after thousands, and after a further idle minute.
func BenchmarkSessionMemory(b *testing.B) {
	for _, test := range []struct {
		name           string
		sessions, tags int
	}{{"young", 10_000, firstWindow}, {"idle", 10_000, idleWindow}, {"busy", 1000, maxWindow}} {
		b.Run(test.name, func(b *testing.B) {
			remote := newSide(b, Config{})
			signed, err := remote.signed.Sign(remote.keys)
			if err != nil {
				b.Fatal(err)
			}
			for b.Loop() {
				s, err := New(Config{})
				if err != nil {
					b.Fatal(err)
				}
				before := heapInUse()
				for i := range test.sessions {
					x, err := s.sessionOf([keySize]byte{byte(i), byte(i >> 8), 1}, suites[0])
					if err != nil {
						b.Fatal(err)
					}
					x.adopt(x.newPair([32]byte{byte(i), byte(i >> 8)}, false, time.Now()))
					x.pair.in[0].listen(&s.index, test.tags)
					x.leaseSet, _, _ = i2p.ParseLeaseSet2(signed)
					x.mu.Unlock()
				}
				b.ReportMetric(float64(heapInUse()-before)/float64(test.sessions), "B/session")
				b.ReportMetric(float64(s.index.size())/float64(test.sessions), "tags/session")
				runtime.KeepAlive(s)
			}
		})
	}
}

// heapInUse returns the size of the heap after garbage collection.
func heapInUse() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// BenchmarkTakeOver measures how long a new process takes to resume 10,000 sessions, of which 1,000
// are in use: until it serves, and until it has all tags.
func BenchmarkTakeOver(b *testing.B) {
	var disk memory
	s, err := New(Config{Store: &memoryStore{memory: &disk}})
	if err != nil {
		b.Fatal(err)
	}
	const sessions = 10_000
	for i := range sessions {
		x, err := s.sessionOf([keySize]byte{byte(i), byte(i >> 8), 1}, suites[0])
		if err != nil {
			b.Fatal(err)
		}
		x.receivedAt = time.Now()
		if i%10 > 0 {
			x.receivedAt = x.receivedAt.Add(-2 * busyThreshold)
		}
		x.usedAt.Store(x.receivedAt.UnixNano())
		x.adopt(x.newPair([32]byte{byte(i), byte(i >> 8), 1}, false, time.Now()))
		x.pair.in[0].id = 1
		disk.values[storeKey(x.number, sessionValue)] = x.state(x.pair, x.pair.out.chain)
		x.mu.Unlock()
	}

	var untilServing time.Duration
	for b.Loop() {
		began := time.Now()
		next, err := New(Config{Store: &memoryStore{memory: &disk}})
		if err != nil {
			b.Fatal(err)
		}
		untilServing += time.Since(began)
		if n := len(next.All()); n != sessions {
			b.Fatalf("%d sessions, want %d", n, sessions)
		}
		for next.Resuming() {
			time.Sleep(time.Millisecond)
		}
	}
	b.ReportMetric(float64(untilServing.Milliseconds())/float64(b.N), "ms-until-serving")
}
