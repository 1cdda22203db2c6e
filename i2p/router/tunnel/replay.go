package tunnel

import (
	"hash/maphash"
	"math/bits"
	"sync"
	"time"
)

// A replayFilter remembers the values seen within the last window, or as many of them as fit into
// its memory. Its false positive rate is below one in a million. It is a sequence of Bloom filters,
// each twice the size of the previous one while the load requires. The hash is secret, so that an
// attacker cannot choose values that fill the filter.
type replayFilter struct {
	window   time.Duration
	capacity int // in values, of 8 bytes each

	mu          sync.Mutex
	seed        maphash.Seed
	generations []generation // the current one last
	total       int          // current capacity, in values
}

const (
	minGeneration  = 1 << 12 // values
	valuesPerBlock = 8
	bitsPerValue   = 8
)

// A generation is one Bloom filter. It has one block of 512 bits, a cache line, per 8 values.
type generation struct {
	blocks    []block
	count     int
	startedAt time.Time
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
		now.Sub(f.generations[current].startedAt) > f.window {
		f.rotate(now)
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

// rotate starts a new generation, and drops those that are too old or exceed the capacity.
func (f *replayFilter) rotate(now time.Time) {
	size := minGeneration
	if n := len(f.generations); n > 0 {
		size = max(size, min(1<<bits.Len(uint(2*f.generations[n-1].count-1)), f.capacity/2))
	}
	f.total += size
	// A generation was filled until the next one began.
	for len(f.generations) > 0 && (f.total > f.capacity ||
		(len(f.generations) > 1 && now.Sub(f.generations[1].startedAt) > f.window)) {
		f.total -= f.generations[0].size()
		f.generations = f.generations[1:]
	}
	f.generations = append(f.generations, generation{blocks: make([]block, size/valuesPerBlock), startedAt: now})
}

// positions returns the bit positions for h: its block, and eight offsets of 9 bits.
func (g *generation) positions(h uint64) (*block, [bitsPerValue]uint64) {
	var p [bitsPerValue]uint64
	x := h // splitmix64 of h gives seven offsets, and h itself the eighth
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
	block, offsets := g.positions(h)
	for _, p := range offsets {
		if block[p/64]>>(p%64)&1 == 0 {
			return false
		}
	}
	return true
}

// add sets the bits of h, and reports whether all were already set.
func (g *generation) add(h uint64) bool {
	seen := g.has(h)
	block, offsets := g.positions(h)
	for _, p := range offsets {
		block[p/64] |= 1 << (p % 64)
	}
	return seen
}
