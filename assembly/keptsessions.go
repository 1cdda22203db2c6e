package assembly

import (
	"bytes"
	"encoding/binary"
	"maps"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/ramfile"
)

// keptFormat names the format of the records. The first has the key's epoch and the holder's number. Each
// other one has a key of the store, and its value unless that was deleted.
const keptFormat = "hosted sessions 1"

// minKeptGrowth is by how many bytes the file must have grown, besides doubling, before it is rewritten.
const minKeptGrowth = 32 << 10

// keptScrubDelay is how long after a change the file is rewritten anyway, to remove the replaced values.
const keptScrubDelay = 10 * time.Minute

// keptSessions holds the sessions of a Hosted, or of a site without a cluster, in memory. It is a
// ratchet.Store for Config.Owner: it may lose values, but never fails.
type keptSessions struct {
	epoch uint64 // used only by a Hosted
	owner uint64

	mu             sync.Mutex
	file           *ramfile.File // nil after Close
	values         map[uint64][]byte
	written, limit int         // the file is rewritten when this many bytes have been written
	scrubber       *time.Timer // set while the file has appended records
}

// resumeKept makes this process the next holder of the records in a file.
func resumeKept(file *ramfile.File, records [][]byte, epoch uint64) *keptSessions {
	k := &keptSessions{epoch: epoch, file: file, values: map[uint64][]byte{}}
	k.load(records)
	k.owner++
	k.rewriteLocked() // before any message, so that no later holder has the same number
	return k
}

func (k *keptSessions) load(records [][]byte) {
	if len(records) == 0 || len(records[0]) != 16 {
		return
	}
	k.epoch = binary.BigEndian.Uint64(records[0])
	k.owner = binary.BigEndian.Uint64(records[0][8:])
	for _, record := range records[1:] {
		if len(record) >= 8 {
			k.setLocked(binary.BigEndian.Uint64(record), record[8:])
		}
	}
}

func (k *keptSessions) setLocked(key uint64, value []byte) {
	if len(value) == 0 {
		delete(k.values, key)
	} else {
		k.values[key] = bytes.Clone(value)
	}
}

func keptRecord(key uint64, value []byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, key), value...)
}

func (k *keptSessions) rewriteLocked() {
	if k.scrubber != nil {
		k.scrubber.Stop()
		k.scrubber = nil
	}

	records := [][]byte{keptRecord(k.epoch, keptRecord(k.owner, nil))}
	k.written = 0
	k.limit = minKeptGrowth
	for key, value := range k.values {
		records = append(records, keptRecord(key, value))
		k.limit += len(value)
	}
	_ = k.file.Replace(records...) // a failure leaves no file until the next rewrite
}

func (k *keptSessions) Take() (map[uint64][]byte, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.values), nil
}

func (k *keptSessions) Put(key uint64, value []byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.file == nil {
		return nil
	}
	k.setLocked(key, value)

	record := keptRecord(key, value)
	k.written += len(record)
	if k.written > k.limit {
		k.rewriteLocked()
		return nil
	}
	_ = k.file.Append(record) // as in rewriteLocked
	if k.scrubber == nil {
		k.scrubber = time.AfterFunc(keptScrubDelay, k.scrub)
	}
	return nil
}

// scrub removes the replaced values from the file, if it may have any.
func (k *keptSessions) scrub() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.scrubber != nil {
		k.rewriteLocked()
	}
}

func (k *keptSessions) Delete(keys ...uint64) error {
	for _, key := range keys {
		_ = k.Put(key, nil)
	}
	return nil
}

func (k *keptSessions) Check() error { return nil }

// Close leaves the sessions to the next holder. k may be nil.
func (k *keptSessions) Close() error {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.scrubber != nil {
		k.rewriteLocked()
	}
	k.file.Close()
	k.file = nil
	return nil
}

var _ ratchet.Store = (*keptSessions)(nil)
