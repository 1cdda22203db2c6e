package ratchet

import (
	"encoding/binary"
	"sync"
	"time"
)

const (
	// maxAge and maxAhead bound the clock skew that a peer's New Session messages may show.
	maxAge   = 5 * time.Minute
	maxAhead = 2 * time.Minute
	// replayBatchSize is the number of messages per stored value. The value is rewritten for each
	// new message.
	replayBatchSize = 16
)

// A replayFilter accepts each New Session message once. It remembers an ephemeral key for as long
// as the message's date could be accepted, measured by the monotonic clock, so a step of the wall
// clock neither empties the filter nor locks peers out. Config.MaxNewPerSecond bounds its size.
type replayFilter struct {
	store Store

	mu      sync.Mutex
	seen    map[uint64]struct{}
	batches []*replayBatch // oldest first
	next    uint64         // number of the next batch
}

// A replayBatch is stored as its newest date, 8 unused bytes, and the keys.
type replayBatch struct {
	number  uint64
	newest  int64 // Unix seconds
	updated time.Time
	keys    []uint64
}

func (f *replayFilter) take(ephemeral [keySize]byte, sent, now time.Time) error {
	if sent.Unix() < now.Add(-maxAge).Unix() || sent.After(now.Add(maxAhead)) {
		return ErrReplay
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expire(now)
	key := tagOf(ephemeral[:])
	if _, ok := f.seen[key]; ok {
		return ErrReplay
	}
	if n := len(f.batches); n == 0 || len(f.batches[n-1].keys) >= replayBatchSize {
		f.startBatch(f.next)
	}
	b := f.add(key, sent.Unix(), now)
	if f.store == nil {
		return nil
	}
	value := make([]byte, 16, 16+tagSize*len(b.keys))
	binary.BigEndian.PutUint64(value, uint64(b.newest))
	for _, key := range b.keys {
		value = appendTag(value, key)
	}
	return f.store.Put(storeKey(b.number, seenValue), value)
}

func (f *replayFilter) startBatch(number uint64) {
	if f.seen == nil {
		f.seen = map[uint64]struct{}{}
	}
	f.batches = append(f.batches, &replayBatch{number: number})
	f.next = max(f.next, number+1)
}

// add adds a key to the newest batch, and returns the batch.
func (f *replayFilter) add(key uint64, sent int64, now time.Time) *replayBatch {
	b := f.batches[len(f.batches)-1]
	b.keys = append(b.keys, key)
	b.newest = max(b.newest, sent)
	b.updated = now
	f.seen[key] = struct{}{}
	return b
}

func (f *replayFilter) load(number uint64, value []byte, now time.Time) {
	if len(value) < 16 || int64(binary.BigEndian.Uint64(value)) < now.Add(-maxAge).Unix() {
		f.erase(number)
		return
	}
	f.startBatch(number)
	for keys := value[16:]; len(keys) >= tagSize; keys = keys[tagSize:] {
		f.add(tagOf(keys), int64(binary.BigEndian.Uint64(value)), now)
	}
}

// merge adds the keys of another process's batch.
func (f *replayFilter) merge(value []byte, now time.Time) {
	if len(value) < 16 {
		return
	}
	newest := time.Unix(int64(binary.BigEndian.Uint64(value)), 0)
	for keys := value[16:]; len(keys) >= tagSize; keys = keys[tagSize:] {
		var ephemeral [keySize]byte
		copy(ephemeral[:], keys[:tagSize])
		_ = f.take(ephemeral, newest, now) // the key may be known, or too old
	}
}

// sweep removes the expired batches, and returns how many remain.
func (f *replayFilter) sweep(now time.Time) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expire(now)
	return len(f.batches)
}

func (f *replayFilter) expire(now time.Time) {
	for len(f.batches) > 0 && now.Sub(f.batches[0].updated) > maxAge+maxAhead+time.Second {
		for _, key := range f.batches[0].keys {
			delete(f.seen, key)
		}
		f.erase(f.batches[0].number)
		f.batches = f.batches[1:]
	}
}

func (f *replayFilter) erase(number uint64) {
	if f.store != nil {
		_ = f.store.Delete(storeKey(number, seenValue)) // on failure, the next process deletes it
	}
}
