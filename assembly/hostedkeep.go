package assembly

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/ramfile"
)

// A Hosted has no directory. Its tunnels behind an edge outlive it, but are of use only with the same
// encryption key and sessions. It keeps those in memory, under a secret that is derived from its own keys.

// keptFormat names the format of the records. The first has the key's epoch and the holder's number. Each
// other one has a key of the store, and its value unless that was deleted.
const keptFormat = "hosted sessions 1"

// minKeptGrowth is by how many bytes the file must have grown, besides doubling, before it is rewritten.
const minKeptGrowth = 32 << 10

// keptScrubDelay is how long after a change the file is rewritten anyway, to remove the replaced values.
const keptScrubDelay = 10 * time.Minute

// keptSessions is a ratchet.Store for Config.Owner: it may lose values, but never fails.
type keptSessions struct {
	epoch, owner uint64

	mu             sync.Mutex
	file           *ramfile.File // nil after Close
	values         map[uint64][]byte
	written, limit int         // the file is rewritten when this many bytes have been written
	scrubber       *time.Timer // set while the file has appended records
}

// openKept returns the sessions of the Destination's previous Hosted, or else none with the given epoch. It
// returns nil if nothing can be kept.
func (d *Hosted) openKept(epoch uint64) *keptSessions {
	// Visitors must not outlast a change of who may visit.
	purpose := fmt.Sprint("onelease: kept sessions, version 1: ", d.options.privacy, d.options.encryption)
	for _, r := range d.hosting.cfg.Routers {
		if r.Own == nil || r.Own.Running == nil || !r.Own.Running.HasEdge() {
			return nil
		}
		purpose += r.Own.Running.Hash().Base32()
	}
	file, previous, err := ramfile.OpenWithSecret(ctlwire.Derive(d.keys, purpose), keptFormat)
	if err != nil {
		d.hosting.log.Debug("cannot keep sessions in memory", "err", err)
		return nil
	}

	return resumeKept(file, previous.Records, epoch)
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

func (k *keptSessions) Put(key uint64, value []byte, _ bool) error {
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
		_ = k.Put(key, nil, false)
	}
	return nil
}

func (k *keptSessions) Check() error { return nil }

// close leaves the sessions to the next holder. k may be nil.
func (k *keptSessions) close() {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.scrubber != nil {
		k.rewriteLocked()
	}
	k.file.Close()
	k.file = nil
}

var _ ratchet.Store = (*keptSessions)(nil)
