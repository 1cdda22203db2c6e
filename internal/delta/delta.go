// Package delta sends successive versions of a large message as their differences. It suits a stream that
// loses nothing, and knows nothing of the message's format.
//
//	latest := feed.Put(encoded)            // the sender, once for all receivers
//	change := latest.Since(sent)           // for each receiver; sent is nil at first
//	encoded, err = delta.Apply(encoded, change) // the receiver
package delta

import (
	"bytes"
	"encoding/binary"
	"errors"
	"sync"
)

// A change is a series of steps, whose numbers are varints. Each has the length of some new bytes, those
// bytes, and then the length and the offset of bytes to copy from the old version.

const (
	// blockSize is the shortest run of bytes that is copied.
	blockSize = 12
	// maxSize limits the result of Apply, as gRPC limits a message.
	maxSize = 4 << 20
)

// ErrMalformed means that a change is damaged, or belongs to another version.
var ErrMalformed = errors.New("malformed change")

// A Feed holds the latest version of a message. The zero value is ready, and is safe for concurrent use.
type Feed struct {
	mu     sync.Mutex
	latest *Version
}

// A Version is one state of a Feed's message.
type Version struct {
	number  uint64
	encoded []byte
	change  []byte // since the previous version
}

// Put returns the Version with the given bytes, which it retains. That is the previous Version if they have
// not changed.
func (f *Feed) Put(encoded []byte) *Version {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch previous := f.latest; {
	case previous == nil:
		f.latest = &Version{encoded: encoded}
	case !bytes.Equal(previous.encoded, encoded):
		f.latest = &Version{previous.number + 1, encoded, diff(previous.encoded, encoded)}
	}
	return f.latest
}

// Since returns the change from another Version of the same Feed, or from nothing if that is nil. The
// result is never empty, and must not be modified.
func (v *Version) Since(old *Version) []byte {
	switch {
	case old == nil:
		return diff(nil, v.encoded)
	case old.number+1 == v.number:
		return v.change
	}
	return diff(old.encoded, v.encoded)
}

func diff(old, next []byte) (change []byte) {
	offsets := make(map[[blockSize]byte]int, len(old)/blockSize)
	for at := 0; at+blockSize <= len(old); at += blockSize {
		offsets[[blockSize]byte(old[at:])] = at
	}

	// The bytes before next[done] are encoded. The last copy has ended at old[copied].
	done, copied := 0, 0
	for at := 0; at+blockSize <= len(next); {
		from, found := copied+at-done, true // most changes replace bytes, and move none
		if from > len(old) || !bytes.HasPrefix(old[from:], next[at:at+blockSize]) {
			from, found = offsets[[blockSize]byte(next[at:])]
		}
		if !found {
			at++
			continue
		}

		for at > done && from > 0 && next[at-1] == old[from-1] {
			at--
			from--
		}
		length := commonPrefix(old[from:], next[at:])
		change = appendStep(change, next[done:at], length, from)
		at += length
		done, copied = at, from+length
	}
	return appendStep(change, next[done:], 0, 0)
}

func commonPrefix(a, b []byte) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

func appendStep(change, added []byte, length, offset int) []byte {
	change = binary.AppendUvarint(change, uint64(len(added)))
	change = append(change, added...)
	change = binary.AppendUvarint(change, uint64(length))
	return binary.AppendUvarint(change, uint64(offset))
}

// Apply returns the bytes that a change makes of old, which it does not modify. The error is ErrMalformed.
func Apply(old, change []byte) ([]byte, error) {
	next := make([]byte, 0, len(old))
	r := bytes.NewBuffer(change)
	for r.Len() > 0 {
		added, err := binary.ReadUvarint(r)
		if err != nil || added > uint64(r.Len()) {
			return nil, ErrMalformed
		}
		next = append(next, r.Next(int(added))...)

		length, lengthErr := binary.ReadUvarint(r)
		offset, offsetErr := binary.ReadUvarint(r)
		isInOld := offset <= uint64(len(old)) && length <= uint64(len(old))-offset
		if lengthErr != nil || offsetErr != nil || !isInOld || len(next)+int(length) > maxSize {
			return nil, ErrMalformed
		}
		next = append(next, old[offset:offset+length]...)
	}
	return next, nil
}
