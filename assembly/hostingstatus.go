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

// RouterStatus is the status of one of a Hosting's routers.
type RouterStatus struct {
	Name string
	// Up reports whether the router is reachable.
	Up bool
	// Destinations is the number of Destinations assigned to the router.
	Destinations int
}

// Routers returns a snapshot in the order of HostingConfig, remote routers first.
func (h *Hosting) Routers() []RouterStatus {
	routers := cmp.Or(h.OwnStatus(), &OwnStatus{})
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

// OwnStatus returns the status of the Hosting's Onelease routers, or nil on stock routers. The
// Drops field covers all Destinations, including closed ones. The other fields describe the
// unpublished Destination that the Hosting keeps for lookups, which shares each router's connection
// with the other Destinations.
func (h *Hosting) OwnStatus() *OwnStatus {
	if h.visitor == nil {
		return nil
	}
	s := h.visitor.site.OwnStatus()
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
