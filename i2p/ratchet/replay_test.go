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

// TestReplayFilterCost checks that a first message costs a constant number of bytes on disk, and is
// deleted when it expires.
func TestReplayFilterCost(t *testing.T) {
	const messages = 6000
	store, _ := take(t, t.TempDir())
	f, now := replayFilter{store: store}, time.Now()
	for i := range messages {
		if err := f.take(ephemeralKey(i), now, now); err != nil {
			t.Fatal(err)
		}
	}
	if each := store.file.size / messages; each > 128 {
		t.Errorf("%d bytes on disk per message, want at most 128", each)
	}
	now = now.Add(maxAge + maxAhead + time.Minute)
	store.file.limit = store.file.size
	if err := f.take(ephemeralKey(0), now, now); err != nil || len(f.seen) != 1 || store.file.size > 1000 {
		t.Errorf("after expiry: error %v, %d keys, %d bytes on disk; want nil, 1 key and at most 1000 bytes", err, len(f.seen), store.file.size)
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
