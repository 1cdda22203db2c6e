package ratchet

import (
	"encoding/binary"
	"time"

	"github.com/onelease/onelease/i2p"
)

// oneKeyGracePeriod is how long after an upgrade the first key is accepted for all encryption
// types. Release 0.2 listed a single key for all types. Stock routers use such a LeaseSet
// until it expires, and the extra two minutes allow for clock skew. Peers that run Onelease use the
// first type.
const oneKeyGracePeriod = i2p.MaxLeaseSetLife + 2*time.Minute

// oneKeyRecord is the record that holds the end of the grace period, so that a restart neither ends
// nor extends it.
const oneKeyRecord = 0

// acceptOneKey starts the grace period.
func (s *Sessions) acceptOneKey() {
	until := time.Now().Add(oneKeyGracePeriod).UnixNano()
	s.oneKeyUntil.Store(until)
	_ = s.Save(oneKeyRecord, binary.BigEndian.AppendUint64(nil, uint64(until))) // the store reports its own failures
}

// loadOneKey continues the previous process's grace period, if it had one.
func (s *Sessions) loadOneKey(record []byte) {
	if len(record) == 8 {
		s.oneKeyUntil.Store(int64(binary.BigEndian.Uint64(record)))
	}
}
