package machinetest

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

const (
	// minTimeLeft is how long before its expiry i2pd's floodfills may delete a LeaseSet.
	minTimeLeft = 51 * time.Second
	// renewalLimit is how long a cluster may need for a new LeaseSet after a failure or an election. A silent edge
	// keeps its leases for 25 s.
	renewalLimit = 45 * time.Second
	// expiryInterval is the interval between the checks of that.
	expiryInterval = 20 * checkInterval
)

// An expiryWatch follows whether a site's cluster is able to renew its LeaseSet.
type expiryWatch struct {
	suppliers []*Machine // those that can supply leases
	// ableSince is when the site last lacked a leader or an owner, or lost a supplier. A machine's return excuses nothing.
	ableSince time.Time
}

// checkExpiries checks that the published LeaseSets have more than minTimeLeft while there is a leader.
func (w *World) checkExpiries(watches map[*Site]*expiryWatch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	leader := w.signingLeaderLocked()
	for _, s := range w.Sites {
		if watches[s] == nil {
			watches[s] = new(expiryWatch)
		}
		watch := watches[s]
		watch.update(w.hasOwnerLocked(leader, s), w.suppliersLocked(leader, s))

		w.checkSuccessionLocked(s, watch.ableSince)

		published := s.history.newest()
		if published == nil || leader == nil || leader.issued(s).Private() || time.Since(watch.ableSince) < renewalLimit {
			continue
		}
		if left := time.Until(published.Expires); left <= minTimeLeft {
			w.violationLocked("the published LeaseSet of %s has %v left while %s leads, want more than %v",
				s.Name, left.Round(time.Second), leader.Name, minTimeLeft)
		}
	}
}

func (e *expiryWatch) update(hasOwner bool, suppliers []*Machine) {
	hasLostSupplier := slices.ContainsFunc(e.suppliers, func(m *Machine) bool { return !slices.Contains(suppliers, m) })
	if !hasOwner || len(suppliers) == 0 || hasLostSupplier {
		e.ableSince = time.Now()
	}
	e.suppliers = suppliers
}

// issued returns a site's part of the machine's state, which is zero if the machine does not run.
func (m *Machine) issued(s *Site) ledger.Destination {
	if node := m.Node(); node != nil {
		return node.Store().State().Destination(s.Keys.Destination.Hash())
	}
	return ledger.Destination{}
}

// newest returns the plain LeaseSet with the latest date, or nil if none was published.
func (h *history) newest() (newest *i2p.LeaseSet2) {
	for _, store := range h.byDate {
		if newest == nil || store.Published.After(newest.Published) {
			newest = store.LeaseSet2
		}
	}
	return newest
}

// signingLeaderLocked returns the leader, or nil if its clock or a disk may keep it from issuing a LeaseSet.
func (w *World) signingLeaderLocked() *Machine {
	leader := w.leaderLocked()
	if leader == nil || leader.clock.leaderOffset.Load() != 0 || slices.ContainsFunc(w.Machines, (*Machine).mayFailToCommit) {
		return nil
	}
	return leader
}

func (m *Machine) mayFailToCommit() bool {
	node := m.Node()
	return node != nil && (m.diskFault.Load() != nil || node.Store().DiskError() != nil)
}

// runsBesideLocked reports whether the machine runs a site in the cluster of a leader, which may be nil.
func (m *Machine) runsBesideLocked(leader *Machine, s *Site) bool {
	isLeaving := !m.stoppedAt.IsZero() || !m.removedAt.IsZero()
	return leader != nil && !isLeaving && m.Backend(s) != nil && m.w.LAN.Connected(m.Name, leader.Name)
}

// hasOwnerLocked reports whether the leader reaches an owner of a site.
func (w *World) hasOwnerLocked(leader *Machine, s *Site) bool {
	return slices.ContainsFunc(w.Machines, func(m *Machine) bool {
		b := m.Backend(s)
		return b != nil && m.runsBesideLocked(leader, s) && !b.OwnStatus().StandsBy
	})
}

// suppliersLocked returns the machines whose routers can build a site's tunnels for the leader.
func (w *World) suppliersLocked(leader *Machine, s *Site) (suppliers []*Machine) {
	for _, m := range w.Machines {
		if m.runsBesideLocked(leader, s) && m.Edge.Works() {
			suppliers = append(suppliers, m)
		}
	}
	return suppliers
}
