package ratchet

import (
	"errors"
	"sync/atomic"
)

// ErrTakenOver means that another process has taken over the sessions. This process must stop using
// them.
var ErrTakenOver = errors.New("another process has taken over the sessions")

// A Store keeps the sessions for the next process, so that peers do not notice a restart.
// FileStore is one; a cluster may have another. The cipher is broken if two processes ever use one
// state, so a Store guarantees:
//
//   - Take locks out the previous holder before it reads.
//   - No state is taken twice, or from a backup.
//   - Every later Take reads the values that Put has stored with sync.
type Store interface {
	// Take makes the caller the only holder and returns the previous holder's values.
	Take() (map[uint64][]byte, error)
	// Put stores a value, replacing the previous one, and does not retain the slice. With sync the
	// value must survive a power cut; without it, only the exit of the process. After ErrTakenOver
	// the value may not have been stored.
	Put(key uint64, value []byte, sync bool) error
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

// Save stores a record for the next process that holds the sessions; an empty record deletes it. It
// need not survive a power cut. The id 0 is reserved.
func (s *Sessions) Save(id uint32, record []byte) error {
	key := storeKey(recordNumber|uint64(id), leaseSetValue)
	if len(record) == 0 {
		return s.store.Delete(key)
	}
	return s.store.Put(key, record, false)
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

// A watchedStore remembers that its Store has failed.
type watchedStore struct {
	Store
	failed atomic.Bool
}

func (s *watchedStore) Put(key uint64, value []byte, sync bool) error {
	err := s.Store.Put(key, value, sync)
	if err != nil {
		s.failed.Store(true)
	}
	return err
}

// CheckStore returns an error if the Store cannot be written, as on a full disk. Nothing is sent or
// received in that state. After a failure it tests the Store, so it also detects recovery.
func (s *Sessions) CheckStore() error {
	if !s.store.failed.Load() {
		return nil
	}
	key := storeKey(0, positionValue) // no session has number 0
	if err := s.store.Put(key, make([]byte, 16<<10), true); err != nil {
		return err
	}
	s.store.failed.Store(false)
	return s.store.Delete(key)
}

// noStore is the Store for sessions that do not outlive the process.
type noStore struct{}

func (noStore) Take() (map[uint64][]byte, error) { return nil, nil }
func (noStore) Put(uint64, []byte, bool) error   { return nil }
func (noStore) Delete(...uint64) error           { return nil }
func (noStore) Check() error                     { return nil }
