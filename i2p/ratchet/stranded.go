package ratchet

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// An idle i2pd answers our handshake only with its next requests, and with ML-KEM only the first of those is
// readable. That risk is taken only for a stranded peer, which knows none of our leases.

// leasesKey holds the tunnel IDs of our last LeaseSet. No session has its number, so earlier releases
// ignore it.
var leasesKey = storeKey(recordNumber, positionValue)

// noteLeases records the leases of a new LeaseSet, also for the next process.
func (s *Sessions) noteLeases(leases []i2p.Lease) {
	var ids []byte
	for _, lease := range leases {
		ids = binary.BigEndian.AppendUint32(ids, lease.Tunnel)
	}
	_ = s.store.Put(leasesKey, ids) // without them, the next process regards all peers as stranded

	s.mu.Lock()
	defer s.mu.Unlock()
	previous := s.leaseIDs
	s.leaseIDs = ids
	for ; len(previous) >= 4; previous = previous[4:] {
		if slices.ContainsFunc(leases, func(l i2p.Lease) bool { return l.Tunnel == binary.BigEndian.Uint32(previous) }) {
			return
		}
	}
	s.strandedAt = time.Now()
}

// mayStartHandshake reports whether a message with these options may start a handshake.
func (x *Session) mayStartHandshake(o Options) bool {
	if !o.Idle {
		return true
	}
	x.sessions.mu.Lock()
	defer x.sessions.mu.Unlock()
	return !x.receivedAt.After(x.sessions.strandedAt)
}
