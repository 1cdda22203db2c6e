package onelease

import (
	"maps"
	"sync"

	"github.com/onelease/onelease/i2p/endpoint"
)

// OwnRouters returns the status of the Hosting's Onelease routers, or nil on stock routers. Drops
// covers all Destinations, closed ones too. The rest is as seen by the unpublished Destination
// that the Hosting keeps for lookups, which shares each router's connection with the others.
func (h *Hosting) OwnRouters() *OwnStatus {
	if h.visitor == nil {
		return nil
	}
	s := h.visitor.own.status()
	s.Drops = h.drops.sum()
	return s
}

// dropTotals sums the drop counters of endpoints that come and go. No total ever falls.
type dropTotals struct {
	mu     sync.Mutex
	open   map[*endpoint.Endpoint]bool
	closed map[string]uint64
}

func (t *dropTotals) add(e *endpoint.Endpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == nil {
		t.open, t.closed = map[*endpoint.Endpoint]bool{}, map[string]uint64{}
	}
	t.open[e] = true
}

func (t *dropTotals) remove(e *endpoint.Endpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.open, e)
	for reason, n := range e.Drops() {
		t.closed[reason] += n
	}
}

func (t *dropTotals) sum() map[string]uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := maps.Clone(t.closed)
	for e := range t.open {
		for reason, n := range e.Drops() {
			sum[reason] += n
		}
	}
	return sum
}
