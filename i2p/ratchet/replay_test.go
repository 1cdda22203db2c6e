package ratchet

import (
	"encoding/binary"
	"testing"
	"time"
)

func ephemeralKey(i int) (key [keySize]byte) {
	binary.BigEndian.PutUint64(key[:], uint64(i))
	return key
}

// A countingStore counts the bytes that are written to it.
type countingStore struct {
	*CopyStore
	written int
}

func (s *countingStore) Put(key uint64, value []byte) error {
	s.written += len(value)
	return s.CopyStore.Put(key, value)
}

// TestReplayFilterCost checks that a first message costs a constant number of stored bytes, and is
// deleted when it expires.
func TestReplayFilterCost(t *testing.T) {
	const messages = 6000
	store := &countingStore{CopyStore: NewCopyStore(nil)}
	f, now := replayFilter{store: store}, time.Now()
	for i := range messages {
		if err := f.take(ephemeralKey(i), now, now); err != nil {
			t.Fatal(err)
		}
	}
	if each := store.written / messages; each > 100 {
		t.Errorf("%d bytes written per message, want at most 100", each)
	}
	now = now.Add(maxAge + maxAhead + time.Minute)
	if err := f.take(ephemeralKey(0), now, now); err != nil || len(f.seen) != 1 || len(store.values) != 1 {
		t.Errorf("after expiry: error %v, %d keys, %d stored values; want nil, 1 and 1", err, len(f.seen), len(store.values))
	}
}

// TestReplayFilterClockStep checks that new peers are accepted as soon as a clock that was ahead is
// corrected.
func TestReplayFilterClockStep(t *testing.T) {
	var f replayFilter
	now := time.Now().Round(0)
	for i, clock := range []time.Time{now.Add(2 * time.Hour), now} {
		if err := f.take(ephemeralKey(i), clock, clock); err != nil {
			t.Errorf("replay filter refused message %d: %v", i, err)
		}
	}
}
