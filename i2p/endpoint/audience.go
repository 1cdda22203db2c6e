package endpoint

import (
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/ratchet"
)

// A private Destination cannot determine which client a session belongs to. When a client loses the right to read
// its LeaseSets, all peers must therefore use the netDB until the tunnels that it knows have expired. See
// "Revoked clients" in DESIGN.md.

// withholdingPeriod covers a tunnel's lifetime, and the time for which it still accepts messages afterwards.
const withholdingPeriod = 11 * time.Minute

// audienceRecordID is reserved among the records of ratchet.Sessions.Save.
const audienceRecordID = leaseRecordID - 1

// keepsReaders reports whether a has everybody who was a reader at any time since earlier.
func keepsReaders(earlier, a blind.Audience) bool {
	for _, reader := range earlier.Readers {
		if !slices.Contains(a.Readers, reader) {
			return false
		}
	}

	changes := a.Revision - earlier.Revision
	if changes <= 1 {
		return true
	}
	// Some changes were not seen, so each must have added a reader.
	added := len(a.Readers) - len(earlier.Readers)
	return changes == uint64(added)
}

// SetAudience sets the audience of the LeaseSet that is set next. If a reader may have been excluded, no peer is
// sent a LeaseSet for eleven minutes, and afterwards only those that still reach the Destination. The exception is
// a peer to which the Destination opens a stream. The next process continues that with the sessions.
func (e *Endpoint) SetAudience(a blind.Audience) {
	if sessions := e.sessions.Load(); sessions != nil {
		e.audience.update(sessions, a, time.Now())
	}
}

// An audienceRecord holds the last Audience, and stores it beside the sessions.
type audienceRecord struct {
	mu         sync.Mutex
	last       *blind.Audience // nil if it is unknown, or the Destination was public
	excludedAt time.Time       // when a reader was last excluded, or zero
}

func (r *audienceRecord) update(sessions *ratchet.Sessions, next blind.Audience, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	isKept := next.First
	if r.last != nil {
		isKept = keepsReaders(*r.last, next)
	}
	if !isKept || next.Replaced {
		r.excludedAt = now
	}
	r.last = &next

	r.withholdLocked(sessions)
	_ = sessions.Save(audienceRecordID, r.encodeLocked()) // it fails only after a takeover
}

func (r *audienceRecord) withholdLocked(sessions *ratchet.Sessions) {
	if !r.excludedAt.IsZero() {
		sessions.Withhold(r.excludedAt, r.excludedAt.Add(withholdingPeriod))
	}
}

// encodeLocked returns the time of the exclusion in Unix milliseconds, the revision and the readers, in 8 bytes each.
func (r *audienceRecord) encodeLocked() []byte {
	record := binary.BigEndian.AppendUint64(nil, uint64(r.excludedAt.UnixMilli()))
	record = binary.BigEndian.AppendUint64(record, r.last.Revision)
	for _, reader := range r.last.Readers {
		record = binary.BigEndian.AppendUint64(record, reader)
	}
	return record
}

// load reads an earlier process's record, which may be nil. A malformed one counts as missing.
func (r *audienceRecord) load(sessions *ratchet.Sessions, record []byte, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = nil
	r.excludedAt = time.Time{}
	if len(record) < 16 || len(record)%8 != 0 {
		return
	}

	r.excludedAt = time.UnixMilli(int64(binary.BigEndian.Uint64(record)))
	if r.excludedAt.After(now) { // the earlier process's clock was ahead
		r.excludedAt = now
	}
	r.last = &blind.Audience{Revision: binary.BigEndian.Uint64(record[8:])}
	for reader := range slices.Chunk(record[16:], 8) {
		r.last.Readers = append(r.last.Readers, binary.BigEndian.Uint64(reader))
	}
	r.withholdLocked(sessions)
}
