package admission

import (
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A Pool shares a resource among visitors. When it is full, it takes from those with a weaker
// Standing. It is safe for concurrent use.
type Pool struct {
	size    int
	history *History

	mu      sync.Mutex
	used    int
	holders map[i2p.Hash]*holder
}

type holder struct {
	held  int
	holds []*Hold // oldest first
}

// A Hold is the part of a Pool that one stream or request has.
type Hold struct {
	pool    *Pool
	visitor i2p.Hash
	revoke  func()

	// The remaining fields are guarded by pool.mu.
	size     int
	since    time.Time
	released bool
}

// NewPool returns a Pool of that many units.
func NewPool(size int, history *History) *Pool {
	return &Pool{size: size, history: history, holders: map[i2p.Hash]*holder{}}
}

// Hold returns an empty Hold. If another visitor displaces it, the Pool releases it and calls revoke,
// which must not block.
func (p *Pool) Hold(visitor i2p.Hash, revoke func()) *Hold {
	return &Hold{pool: p, visitor: visitor, revoke: revoke}
}

// Grow adds n units to h, displacing others if necessary. It reports whether it succeeded.
func (h *Hold) Grow(n int) bool {
	grown, displaced := h.pool.grow(h, n)
	for _, other := range displaced {
		other.revoke()
	}
	return grown
}

func (p *Pool) grow(h *Hold, n int) (grown bool, displaced []*Hold) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h.released {
		return false, nil
	}
	for p.used+n > p.size {
		victim := p.victimLocked(h.visitor, n)
		if victim == nil {
			return false, displaced
		}
		p.releaseLocked(victim)
		displaced = append(displaced, victim)
	}
	p.addLocked(h, n)
	return true, displaced
}

// GrowIfSpare adds n units to h if that leaves a quarter of the Pool free, and reports whether it did.
func (h *Hold) GrowIfSpare(n int) bool {
	p := h.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if h.released || p.used+n > p.size-p.size/4 {
		return false
	}
	p.addLocked(h, n)
	return true
}

// Release returns h's units for good. It may be called more than once.
func (h *Hold) Release() {
	h.pool.mu.Lock()
	defer h.pool.mu.Unlock()
	h.pool.releaseLocked(h)
}

func (p *Pool) addLocked(h *Hold, n int) {
	owner := p.holders[h.visitor]
	if owner == nil {
		owner = new(holder)
		p.holders[h.visitor] = owner
	}
	if h.size == 0 {
		h.since = time.Now()
		owner.holds = append(owner.holds, h)
	}
	h.size += n
	owner.held += n
	p.used += n
}

func (p *Pool) releaseLocked(h *Hold) {
	h.released = true
	if h.size == 0 {
		return
	}
	owner := p.holders[h.visitor]
	owner.holds = slices.DeleteFunc(owner.holds, func(other *Hold) bool { return other == h })
	owner.held -= h.size
	p.used -= h.size
	h.size = 0
	if len(owner.holds) == 0 {
		delete(p.holders, h.visitor)
	}
}

// victimLocked returns the oldest Hold of the weakest holder that a visitor may displace, or nil.
func (p *Pool) victimLocked(visitor i2p.Hash, want int) (victim *Hold) {
	claimant := p.standingLocked(visitor)
	var weakest Standing
	sampled := 0
	for hash, other := range p.holders {
		s := p.standingLocked(hash)
		if hash != visitor && claimant.Displaces(s, want) && (victim == nil || weakest.Before(s)) {
			victim, weakest = other.holds[0], s
		}
		sampled++
		if sampled == Sample {
			break
		}
	}
	return victim
}

func (p *Pool) standingLocked(visitor i2p.Hash) Standing {
	s := Standing{KnownSince: p.history.Since(visitor)}
	if h := p.holders[visitor]; h != nil {
		s.Held = h.held
		s.HeldSince = h.holds[0].since
	}
	return s
}
