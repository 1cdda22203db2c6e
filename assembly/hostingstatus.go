package assembly

import (
	"cmp"
	"maps"
	"sync"
)

// Destinations implements onelease.Hosting.Destinations.
func (h *Hosting) Destinations() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.hosted)
}

// RouterStatus mirrors onelease.RouterStatus.
type RouterStatus struct {
	Name         string
	Up           bool
	Destinations int
}

// Routers implements onelease.Hosting.Routers.
func (h *Hosting) Routers() []RouterStatus {
	routers := cmp.Or(h.OwnRouters(), &OwnStatus{})
	h.mu.Lock()
	defer h.mu.Unlock()
	var all []RouterStatus
	for _, r := range routers.Routers {
		all = append(all, RouterStatus{Name: r.Name, Up: r.Up, Destinations: len(h.hosted)})
	}
	for _, s := range h.routers {
		all = append(all, RouterStatus{Name: s.Name, Up: s.downRank() == 0, Destinations: s.load})
	}
	return all
}

// OwnRouters implements onelease.Hosting.OwnRouters.
func (h *Hosting) OwnRouters() *OwnStatus {
	if h.visitor == nil {
		return nil
	}
	s := h.visitor.site.OwnRouters()
	s.Drops = h.drops.sum()
	return s
}

// dropTotals sums the drop counters of open and closed Destinations, so that the totals never
// decrease.
type dropTotals struct {
	mu     sync.Mutex
	open   map[dataPath]bool
	closed map[string]uint64
}

func (t *dropTotals) add(p dataPath) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == nil {
		t.open = map[dataPath]bool{}
		t.closed = map[string]uint64{}
	}
	t.open[p] = true
}

func (t *dropTotals) remove(p dataPath) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.open, p)
	for reason, n := range p.dropCounts() {
		t.closed[reason] += n
	}
}

func (t *dropTotals) sum() map[string]uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := maps.Clone(t.closed)
	for p := range t.open {
		for reason, n := range p.dropCounts() {
			sum[reason] += n
		}
	}
	return sum
}
