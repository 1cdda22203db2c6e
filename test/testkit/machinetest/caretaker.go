package machinetest

import (
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// ServesAlone reports whether the machine has signed a site's current LeaseSet without a majority.
func (m *Machine) ServesAlone(s *Site) bool { return m.caretaker(s) != nil }

// caretaker returns the description of a site that the machine serves alone, or nil.
func (m *Machine) caretaker(s *Site) *nodepb.Caretaker {
	node := m.Node()
	if node == nil || node.Store().Leader().ID != "" {
		return nil
	}
	alone := roster.ServedAlone(node.Nodes())
	i := slices.IndexFunc(alone, func(d *nodepb.Destination) bool { return d.GetAddress() == s.Keys.Destination.Base32() })
	if i < 0 {
		return nil
	}
	return alone[i].GetCaretaker()
}

// ServedAlone reports whether any machine has signed a LeaseSet of a site without a majority since t.
func (w *World) ServedAlone(s *Site, t time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return s.history.aloneAt.After(t)
}

// LastStore returns when a plain LeaseSet of a site last reached a floodfill.
func (w *World) LastStore(s *Site) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return s.history.storedAt
}

// checkCaretakersLocked records whether a machine serves a site alone, and checks that it may.
func (w *World) checkCaretakersLocked(s *Site) {
	if !s.ServeWithoutMajority { // an uncommitted LeaseSet is then a violation
		return
	}
	for _, m := range w.Machines {
		if !m.ServesAlone(s) {
			continue
		}
		s.history.aloneAt = time.Now()
		if b := m.Backend(s); b != nil && b.OwnStatus().Owner != m.Name {
			w.violationLocked("%s serves %s alone, but is not its owner", m.Name, s.Name)
		}
	}
}

// isCaretakers reports whether a LeaseSet may be from a machine that serves its site alone. That dates none ahead.
func (h *history) isCaretakers(store netsim.Store) bool {
	return store.At.Sub(h.aloneAt) < maxStoreDelay && !store.Published.After(store.At)
}

// checkSuccessionLocked checks that no machine goes on signing beside a cluster that has been able to publish since then.
func (w *World) checkSuccessionLocked(s *Site, ableSince time.Time) {
	if !s.ServeWithoutMajority || time.Since(ableSince) < renewalLimit {
		return
	}
	for _, m := range w.Machines {
		if c := m.caretaker(s); c != nil && c.GetSince() > ableSince.Add(renewalLimit).Unix() {
			w.violationLocked("%s has begun to serve %s alone beside a working majority", m.Name, s.Name)
		}
	}
}
