package cutfile

import (
	"bytes"
	"encoding/binary"
	"fmt"

	bolt "go.etcd.io/bbolt"
)

// garbageStep is the number of discarded blocks that one transaction deletes.
const garbageStep = 2 * transactionBlocks

// HasGarbage reports whether the last transaction has left blocks of dropped files behind.
func (f *File) HasGarbage() bool { return f.hasGarbage.Load() }

// CollectGarbage deletes some of those blocks. Each Apply does too, but no cut should wait for all of a large file.
func (f *File) CollectGarbage() error {
	f.writing.Lock()
	defer f.writing.Unlock()

	if err := f.update(func(*writer) error { return nil }); err != nil {
		return fmt.Errorf("write to %s: %w", f.path, err)
	}
	return nil
}

// discardBlocks leaves the blocks of a range of files to collectGarbage.
func (w *writer) discardBlocks(first, last uint64) error {
	return put(w.garbage, numberKey(first), numberKey(last))
}

// collectGarbage deletes a limited number of discarded blocks, and reports whether any may remain.
func (w *writer) collectGarbage() (hasMore bool, err error) {
	// A cursor is used only to read: after a deletion it would skip a key, and search all the emptied pages again.
	var blocks, ranges [][]byte
	c := w.garbage.Cursor()
	for first, sealed := c.First(); first != nil && !hasMore; first, sealed = c.Next() {
		last, err := Unseal(first, sealed)
		if err != nil {
			return false, err
		}

		blocks = w.appendBlockKeys(blocks, first, numberKey(binary.BigEndian.Uint64(last)+1))
		hasMore = len(blocks) == garbageStep
		if !hasMore {
			ranges = append(ranges, first)
		}
	}

	if err := deleteKeys(w.blocks, blocks); err != nil {
		return false, err
	}
	return hasMore, deleteKeys(w.garbage, ranges)
}

// appendBlockKeys appends the keys in [from, to), until there are garbageStep.
func (w *writer) appendBlockKeys(keys [][]byte, from, to []byte) [][]byte {
	c := w.blocks.Cursor()
	for key, _ := c.Seek(from); key != nil && len(keys) < garbageStep; key, _ = c.Next() {
		if bytes.Compare(key, to) >= 0 {
			break
		}
		keys = append(keys, key)
	}
	return keys
}

func deleteKeys(b *bolt.Bucket, keys [][]byte) error {
	for _, key := range keys {
		if err := b.Delete(key); err != nil {
			return err
		}
	}
	return nil
}
