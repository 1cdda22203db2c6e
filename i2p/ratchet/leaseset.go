package ratchet

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// These constants limit the memory used by a peer's LeaseSet. i2pd has the same size limit.
const (
	maxLeaseSetSize    = 4 << 10
	maxLeaseSetOptions = 64
)

// readLeaseSet stores and returns the LeaseSet in a DatabaseStore message, if it belongs to the
// peer and is newer than the current LeaseSet.
func (x *Session) readLeaseSet(store []byte) *i2p.LeaseSet2 {
	const header = i2p.HashSize + 1 + 4 // key, type, reply token
	if len(store) < header || len(store) > header+maxLeaseSetSize ||
		store[i2p.HashSize] != i2p.StoreLeaseSet2 || binary.BigEndian.Uint32(store[i2p.HashSize+1:]) != 0 {
		return nil
	}
	ls, _, err := i2p.ParseLeaseSet2(store[header:])
	if err != nil || ls.Destination.Hash() != i2p.Hash(store) || len(ls.Options) > maxLeaseSetOptions {
		return nil
	}
	if old := x.leaseSet; old != nil {
		same := ls.Destination == old.Destination
		if same && !x.vouched {
			x.vouched = true
			x.setLeaseSet(old)
		}
		if (same && !replaces(ls, old)) || (!same && x.vouched) {
			return nil
		}
	}
	isSessionKey := func(key i2p.EncryptionKey) bool { return string(key.Key) == string(x.remote[:]) }
	if !slices.ContainsFunc(ls.Keys, isSessionKey) || ls.OfflineExpired() || ls.Verify() != nil {
		return nil
	}
	x.vouched = true
	x.setLeaseSet(ls)
	return ls
}

// replaces reports whether ls is newer than old, or whether old is dated in the future by a clock
// that has since been corrected.
func replaces(ls, old *i2p.LeaseSet2) bool {
	return ls.Published.After(old.Published) || (time.Until(old.Published) > maxAhead && time.Until(ls.Published) <= maxAhead)
}

// setLeaseSet records the peer's LeaseSet, and persists it for a successor process because many
// peers publish none. The stored value has an extra byte if the peer vouched for it.
func (x *Session) setLeaseSet(ls *i2p.LeaseSet2) {
	x.leaseSet = ls
	if !x.isStored() {
		return
	}
	value, err := ls.AppendBody(nil)
	if err != nil {
		return
	}
	if value = append(value, ls.Signature...); x.vouched {
		value = append(value, 1)
	}
	// If this fails, a successor has to wait until the peer sends another LeaseSet.
	_ = x.sessions.store.Put(storeKey(x.number, leaseSetValue), value)
}

// loadLeaseSet restores a LeaseSet stored by setLeaseSet.
func (x *Session) loadLeaseSet(value []byte) {
	if ls, size, err := i2p.ParseLeaseSet2(value); err == nil {
		x.leaseSet = ls
		x.vouched = size < len(value)
	}
}
