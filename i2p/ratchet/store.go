package ratchet

import "errors"

// ErrTakenOver means that another process has taken over the sessions. This process must stop using
// them.
var ErrTakenOver = errors.New("another process has taken over the sessions")

// A Store keeps the sessions for the next process, so that peers do not notice a restart. It must not
// keep them on a disk, whose snapshot could be resumed twice.
//
// The cipher is broken if two processes ever use one message number. With Config.Owner each has its own
// numbers, so the Store may lose values or return stale ones. Without it, the Store must guarantee:
//
//   - Take locks out the previous holder before it reads.
//   - No state is taken twice.
//   - Every later Take reads the values that Put has stored.
type Store interface {
	// Take makes the caller the only holder and returns the previous holder's values.
	Take() (map[uint64][]byte, error)
	// Put stores a value, replacing the previous one, and does not retain the slice. After
	// ErrTakenOver the value may not have been stored.
	Put(key uint64, value []byte) error
	// Delete removes the values of some keys, which need not exist.
	Delete(keys ...uint64) error
	// Check returns ErrTakenOver once another holder has called Take. It is called before messages
	// are sent, at most once per millisecond.
	Check() error
}

// Kinds of stored values. A key is number*4 + kind, where number is a session number or, for
// seenValue, a replayBatch number.
const (
	sessionValue = iota
	positionValue
	leaseSetValue
	seenValue
)

func storeKey(number uint64, kind uint64) uint64 { return number<<2 | kind }

// recordNumber is larger than any session number. Records passed to Save are stored under the
// LeaseSet keys of session numbers from recordNumber upwards, so that versions without support for
// records ignore them.
const recordNumber = 1 << 61

// Save stores a record for the next process that holds the sessions; an empty record deletes it.
// The id 0 is reserved.
func (s *Sessions) Save(id uint32, record []byte) error {
	key := storeKey(recordNumber|uint64(id), leaseSetValue)
	if len(record) == 0 {
		return s.store.Delete(key)
	}
	return s.store.Put(key, record)
}

// RecordID reports whether a key of the Store holds a record that was passed to Save, and returns its id.
func RecordID(key uint64) (id uint32, ok bool) {
	number := key >> 2
	return uint32(number), key&3 == leaseSetValue && number >= recordNumber
}

// Saved returns the previous process's records, on the first call only. They remain in the Store.
func (s *Sessions) Saved() map[uint32][]byte {
	if records := s.records.Swap(nil); records != nil {
		return *records
	}
	return nil
}

// noStore is the Store for sessions that do not outlive the process.
type noStore struct{}

func (noStore) Take() (map[uint64][]byte, error) { return nil, nil }
func (noStore) Put(uint64, []byte) error         { return nil }
func (noStore) Delete(...uint64) error           { return nil }
func (noStore) Check() error                     { return nil }
