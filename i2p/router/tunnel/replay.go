package tunnel

import (
	"hash/maphash"
	"math/bits"
	"sync"
	"time"
)

// A replayFilter remembers the values of the last window, or as many as fit into its memory. Its
// false positive rate is below one in a million. It is a sequence of Bloom filters, each twice the
// size of the previous one while the load requires. The hash is secret, so that nobody can choose
// values that fill it.
type replayFilter struct {
	window   time.Duration
	capacity int // in values, of 8 bytes each

	mu          sync.Mutex
	seed        maphash.Seed
	generations []generation // the current one last
	total       int          // current capacity, in values
}

const (
	leastGeneration = 1 << 12 // values
	valuesPerBlock  = 8
	bitsPerValue    = 8
)

// A generation has a block of 512 bits, one cache line, for 8 values each.
type generation struct {
	blocks []block
	count  int
	begun  time.Time
}

type block [8]uint64

func (g *generation) size() int { return len(g.blocks) * valuesPerBlock }

// seen adds a value, and reports whether it was already present.
func (f *replayFilter) seen(value []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	current := len(f.generations) - 1
	if current < 0 {
		f.seed = maphash.MakeSeed()
	}
	if current < 0 || f.generations[current].count >= f.generations[current].size() ||
		now.Sub(f.generations[current].begun) > f.window {
		f.turn(now)
		current = len(f.generations) - 1
	}
	h := maphash.Bytes(f.seed, value)
	for i := range f.generations[:current] {
		if f.generations[i].has(h) {
			return true
		}
	}
	if f.generations[current].add(h) {
		return true
	}
	f.generations[current].count++
	return false
}

// turn starts a new generation, and drops those that are too old or exceed the capacity.
func (f *replayFilter) turn(now time.Time) {
	size := leastGeneration
	if n := len(f.generations); n > 0 {
		size = max(size, min(1<<bits.Len(uint(2*f.generations[n-1].count-1)), f.capacity/2))
	}
	f.total += size
	// A generation was filled until the next one began.
	for len(f.generations) > 0 && (f.total > f.capacity ||
		len(f.generations) > 1 && now.Sub(f.generations[1].begun) > f.window) {
		f.total -= f.generations[0].size()
		f.generations = f.generations[1:]
	}
	f.generations = append(f.generations, generation{blocks: make([]block, size/valuesPerBlock), begun: now})
}

// places returns the bit positions for h: its block, and eight offsets of 9 bits.
func (g *generation) places(h uint64) (*block, [bitsPerValue]uint64) {
	var p [bitsPerValue]uint64
	x := h // mixed with splitmix64 it gives seven offsets, and h itself one
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	x ^= x >> 31
	p[0] = h >> 55
	for i := 1; i < len(p); i++ {
		p[i], x = x&511, x>>9
	}
	return &g.blocks[h&uint64(len(g.blocks)-1)], p
}

func (g *generation) has(h uint64) bool {
	block, places := g.places(h)
	for _, p := range places {
		if block[p/64]>>(p%64)&1 == 0 {
			return false
		}
	}
	return true
}

// add sets the bits of h, and reports whether all were already set.
func (g *generation) add(h uint64) bool {
	seen := g.has(h)
	block, places := g.places(h)
	for _, p := range places {
		block[p/64] |= 1 << (p % 64)
	}
	return seen
}
