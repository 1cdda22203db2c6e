package ratchet

import (
	"bytes"
	"slices"
	"sync"

	"github.com/onelease/onelease/internal/syncs"
)

// A CopyStore is a Store for sessions that move between machines. It is held in memory and reports
// its changes, so that other machines can keep copies. Copies may be stale, which is safe only if
// Config.Owner is set.
//
//	store := ratchet.NewCopyStore(copied)
//	sessions, err := ratchet.New(ratchet.Config{Key: private, Store: store, Owner: number})
//	for range store.Changed() {
//		changes, whole := store.Changes(64 << 10)
//		...
//	}
type CopyStore struct {
	changed chan struct{}

	mu     sync.Mutex
	values map[uint64][]byte
	// dirty holds the keys of values that have changed or were deleted. fullCopy is set while a
	// full copy requested by ChangeAll is in progress.
	dirty    map[uint64]struct{}
	fullCopy bool
	closed   bool
}

// NewCopyStore returns a store initialized with the values copied from an earlier one.
func NewCopyStore(copied map[uint64][]byte) *CopyStore {
	return &CopyStore{changed: make(chan struct{}, 1), values: cloneValues(copied), dirty: map[uint64]struct{}{}}
}

// Take implements Store.
func (s *CopyStore) Take() (map[uint64][]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cloneValues(s.values), nil
}

// cloneValues returns a deep copy, because Put overwrites values in place.
func cloneValues(values map[uint64][]byte) map[uint64][]byte {
	clone := make(map[uint64][]byte, len(values))
	for key, value := range values {
		clone[key] = bytes.Clone(value)
	}
	return clone
}

// Put implements Store.
func (s *CopyStore) Put(key uint64, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return ErrTakenOver
	}
	s.values[key] = append(s.values[key][:0], value...)
	s.markDirtyLocked(key)
	return nil
}

// Delete implements Store.
func (s *CopyStore) Delete(keys ...uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return ErrTakenOver
	}
	for _, key := range keys {
		if _, ok := s.values[key]; ok {
			delete(s.values, key)
			s.markDirtyLocked(key)
		}
	}
	return nil
}

func (s *CopyStore) markDirtyLocked(key uint64) {
	s.dirty[key] = struct{}{}
	s.wake()
}

func (s *CopyStore) wake() {
	syncs.Signal(s.changed)
}

// Check implements Store.
func (s *CopyStore) Check() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return ErrTakenOver
	}
	return nil
}

// Close releases the store after another process has taken over the sessions.
func (s *CopyStore) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

// Changed returns a channel that receives a value after a change.
func (s *CopyStore) Changed() <-chan struct{} { return s.changed }

// ChangeAll makes Changes return all values again, for a machine that has no copy yet.
func (s *CopyStore) ChangeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range s.values {
		s.dirty[key] = struct{}{}
	}
	s.fullCopy = true
	s.wake()
}

// Changes returns up to about size bytes of the changes since the last call; a nil value is a
// deletion. whole reports that all values have been returned since ChangeAll, so a copy must delete
// every value that was not returned.
func (s *CopyStore) Changes(size int) (changes map[uint64][]byte, whole bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	changes = map[uint64][]byte{}
	for key := range s.dirty {
		if size < 0 {
			s.wake()
			return changes, false
		}
		changes[key] = slices.Clone(s.values[key])
		size -= len(changes[key]) + changeOverhead
		delete(s.dirty, key)
	}
	whole, s.fullCopy = s.fullCopy, false
	return changes, whole
}

// IsSession reports whether a key holds a session rather than another kind of record.
func IsSession(key uint64) bool { return key&3 == sessionValue }

// changeOverhead is the approximate size of a change, excluding its value.
const changeOverhead = 64

var _ Store = (*CopyStore)(nil)
