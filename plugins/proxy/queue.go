package proxy

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
)

// A queue limits the requests that wait for the target's response. The others wait for their turn, in
// the order of admission.Standing. Newcomers get only half of the places, because a request at the
// target cannot be taken back when a known visitor arrives.
type queue struct {
	mu                sync.Mutex
	limit             int // 0 or less means no limit
	active, newcomers int
	held              map[i2p.Hash]int
	waiting           map[i2p.Hash][]*turn // oldest first
	lastNumber        uint64
}

// A turn is one request's place in a queue.
type turn struct {
	visitor    i2p.Hash
	knownSince time.Time
	number     uint64
	granted    chan struct{}
}

func (q *queue) setLimit(limit int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limit = limit
	q.grantLocked()
}

// length returns the number of requests that wait.
func (q *queue) length() (n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, turns := range q.waiting {
		n += len(turns)
	}
	return n
}

// enter waits for a request's turn. It returns the function that ends the turn, which may be called
// more than once, or nil if ctx is done first.
func (q *queue) enter(ctx context.Context, visitor i2p.Hash, knownSince time.Time) (leave func()) {
	t := &turn{visitor: visitor, knownSince: knownSince, granted: make(chan struct{})}
	q.add(t)
	leave = sync.OnceFunc(func() { q.remove(t) })
	select {
	case <-t.granted:
		return leave
	case <-ctx.Done():
		leave()
		return nil
	}
}

func (q *queue) add(t *turn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiting == nil {
		q.held = map[i2p.Hash]int{}
		q.waiting = map[i2p.Hash][]*turn{}
	}
	q.lastNumber++
	t.number = q.lastNumber
	q.waiting[t.visitor] = append(q.waiting[t.visitor], t)
	q.grantLocked()
}

func (q *queue) remove(t *turn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if slices.Contains(q.waiting[t.visitor], t) {
		q.stopWaitingLocked(t)
		return
	}
	q.countLocked(t, -1)
	q.grantLocked()
}

func (q *queue) stopWaitingLocked(t *turn) {
	q.waiting[t.visitor] = slices.DeleteFunc(q.waiting[t.visitor], func(other *turn) bool { return other == t })
	if len(q.waiting[t.visitor]) == 0 {
		delete(q.waiting, t.visitor)
	}
}

func (q *queue) countLocked(t *turn, n int) {
	q.active += n
	if t.knownSince.IsZero() {
		q.newcomers += n
	}
	q.held[t.visitor] += n
	if q.held[t.visitor] == 0 {
		delete(q.held, t.visitor)
	}
}

func (q *queue) grantLocked() {
	for t := q.nextLocked(); t != nil; t = q.nextLocked() {
		q.stopWaitingLocked(t)
		q.countLocked(t, 1)
		close(t.granted)
	}
}

// nextLocked returns the turn that may begin now, or nil.
func (q *queue) nextLocked() (next *turn) {
	limited := q.limit > 0
	if limited && q.active >= q.limit {
		return nil
	}
	onlyKnown := limited && q.newcomers >= max(1, q.limit/2)
	var best admission.Standing
	for visitor, turns := range q.waiting {
		// The newest turn has the visitor's current standing.
		s := admission.Standing{KnownSince: turns[len(turns)-1].knownSince, Held: q.held[visitor]}
		switch t := turns[0]; {
		case onlyKnown && !s.Known():
		case next == nil, s.Before(best), !best.Before(s) && t.number < next.number:
			next, best = t, s
		}
	}
	return next
}
