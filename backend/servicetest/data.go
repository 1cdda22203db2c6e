package servicetest

import (
	"slices"
	"time"
)

// forever is the serve deadline of the chosen backend, from now.
const forever = 100 * 365 * 24 * time.Hour

// placeData is called when a backend's service asks for its directory. From then on one backend serves, as in a cluster.
// Unless a visitor may have caused the call, that is the first one alive, so that the choice is reproducible.
func (w *World) placeData(asker *runningBackend) {
	w.mu.Lock()
	defer w.mu.Unlock()
	isShared := w.options.UnmanagedData || w.options.StockRouters || len(w.backends) == 1
	if isShared || w.isPlaced || asker.isKilled {
		return
	}
	w.isPlaced = true

	chosen := asker
	if asker.host.Stats().Remotes == 0 {
		isAlive := func(b *runningBackend) bool { return !b.isKilled }
		chosen = w.backends[slices.IndexFunc(w.backends, isAlive)]
	}

	for _, b := range w.backends {
		if b == chosen {
			b.host.SetServeDeadline(time.Now().Add(forever))
		} else {
			b.host.SetLacksData(true)
			b.host.SetServeDeadline(time.Now())
		}
	}
}
