package machinetest

import (
	"bytes"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// records holds what the I2P network has seen.
type records struct {
	// Guarded by World.mu.
	byTag map[[8]byte][]byte

	mu      sync.Mutex // guards what the referee has yet to check
	stores  []netsim.Store
	packets [][]byte
}

// A history holds a site's LeaseSets.
type history struct {
	committed uint32                 // the latest date in any machine's state, in Unix seconds
	byDate    map[int64]netsim.Store // the first store of each
	storedAt  time.Time              // of the last store of any
	aloneAt   time.Time              // when a machine was last seen to serve the site alone
}

func (r *records) addStore(s netsim.Store) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stores = append(r.stores, s)
}

func (r *records) addPacket(garlic []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.packets = append(r.packets, bytes.Clone(garlic))
}

func (r *records) take() (stores []netsim.Store, packets [][]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	stores, packets = r.stores, r.packets
	r.stores, r.packets = nil, nil
	return stores, packets
}

func (w *World) checkRecordsLocked() {
	stores, packets := w.records.take()
	for _, packet := range packets {
		w.checkPacketLocked(packet)
	}
	for _, s := range w.Sites {
		w.noteCommittedLocked(s)
		for _, store := range stores {
			if store.Destination.Hash() == s.Keys.Destination.Hash() {
				w.checkStoreLocked(s, store)
			}
		}
	}
}

func (w *World) checkPacketLocked(packet []byte) {
	tag := [8]byte(packet) // it identifies a key and a nonce
	if other := w.records.byTag[tag]; other != nil && !bytes.Equal(other, packet) {
		w.violationLocked("tag %x was used for two messages", tag)
	}
	w.records.byTag[tag] = packet
	if bytes.Contains(packet, []byte("HTTP/1.1")) {
		w.violationLocked("the network has carried plaintext")
	}
}

func (w *World) noteCommittedLocked(s *Site) {
	for _, m := range w.Machines {
		if issued := m.issued(s); issued.LastPublished > s.history.committed {
			s.history.committed = issued.LastPublished
			w.checkSignedLocked(s, issued.Merged)
		}
	}
}

// checkSignedLocked checks that a visitor could not use a new LeaseSet to take the site out of the netDB: it must
// not expire before the netDB's entry, unless one of the tunnels ends then, which makes a publication due.
func (w *World) checkSignedLocked(s *Site, signed ledger.Record) {
	entry, expires := w.Lookup(s), time.Unix(int64(signed.Expires), 0)
	if entry == nil || signed.Published != s.history.committed || !expires.Before(entry.Expires) {
		return
	}
	if time.Since(time.Unix(int64(signed.Published), 0)) > maxStoreDelay { // a deposed leader's, which has not signed it
		return
	}
	leases := slices.Clone(entry.Leases)
	for _, m := range w.Machines {
		leases = append(leases, m.leases(s)...)
	}
	const tolerance = time.Minute // the schedule dates a lease near its tunnel's end
	if !slices.ContainsFunc(leases, func(l i2p.Lease) bool { return l.End.Sub(expires).Abs() < tolerance }) {
		w.violationLocked("a LeaseSet of %s expires at %v, before its tunnels and the netDB's entry", s.Name, expires)
	}
}

// explainLeaseSets logs the published LeaseSets that a visitor may still hold, and the fate of each lease.
func (w *World) explainLeaseSets() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.Sites {
		for _, date := range slices.Sorted(maps.Keys(s.history.byDate)) {
			if ls := s.history.byDate[date].LeaseSet2; time.Now().Before(ls.Expires) {
				w.t.Logf("a visitor of %s may have %s", s.Name, w.network.Explain(ls))
			}
		}
	}
}

// maxStoreDelay is how much later than its successor a LeaseSet may first reach a floodfill. A paused
// edge holds messages until they expire.
const maxStoreDelay = time.Minute

// checkStoreLocked checks a plain LeaseSet that has reached a floodfill.
func (w *World) checkStoreLocked(s *Site, store netsim.Store) {
	s.history.storedAt = store.At
	date := store.Published.Unix()
	if first, seen := s.history.byDate[date]; seen {
		if !reflect.DeepEqual(first.LeaseSet2, store.LeaseSet2) {
			w.violationLocked("two LeaseSets of %s have the date %v", s.Name, store.Published)
		}
		return
	}
	s.history.byDate[date] = store

	switch ahead := store.Published.Sub(store.At); {
	case s.Private != "":
		w.violationLocked("the private site %s has published a plain LeaseSet", s.Name)
	case store.Flags&i2p.FlagUnpublished != 0:
		w.violationLocked("%s has published a LeaseSet that is flagged as unpublished", s.Name)
	case store.Verify() != nil || len(store.Leases) > i2p.MaxLeases:
		w.violationLocked("%s has published an invalid LeaseSet", s.Name)
	case date > int64(s.history.committed) && !s.history.isCaretakers(store):
		w.violationLocked("a LeaseSet of %s has the date %v, which was not committed", s.Name, store.Published)
	case ahead > balancer.MaxAhead:
		w.violationLocked("a LeaseSet of %s is dated %v ahead, want at most %v", s.Name, ahead, balancer.MaxAhead)
	}
	for otherDate, other := range s.history.byDate {
		if otherDate > date && store.At.Sub(other.At) > maxStoreDelay {
			w.violationLocked("%s has published a LeaseSet dated %v after one dated %v", s.Name, store.Published, other.Published)
		}
	}
}
