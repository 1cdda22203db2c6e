package vanity

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding"
	"encoding/binary"
	"hash"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Sizes of a Destination's fixed part, in bytes ("KeysAndCert").
const (
	keysSize     = 384
	signingField = 128
)

// A trial is a candidate Destination, with a counter stored in otherwise unused bytes. The SHA-256
// blocks before the counter's block are hashed only once.
type trial struct {
	destination []byte
	counter     []byte // eight bytes of destination
	rest        []byte // the part of destination from the counter's block on
	before      []byte // state of the hash before rest
	hash        hash.Hash
	sum         []byte
}

// newTrial returns a trial whose counter starts at a random value. The value is XORed with offset,
// so that the ranges of several workers do not overlap.
func newTrial(dest i2p.Destination, offset uint64) *trial {
	raw := dest.Bytes()
	end := keysSize - min(dest.SigType().PublicSize(), signingField)
	block := (end - 8) / sha256.BlockSize * sha256.BlockSize
	t := &trial{
		destination: raw,
		counter:     raw[end-8 : end],
		rest:        raw[block:],
		hash:        sha256.New(),
		sum:         make([]byte, 0, sha256.Size),
	}
	rand.Read(t.counter)
	t.set(t.count() ^ offset)
	t.hash.Write(raw[:block])
	t.before, _ = t.hash.(encoding.BinaryMarshaler).MarshalBinary() // never fails for crypto/sha256
	return t
}

func (t *trial) count() uint64     { return binary.BigEndian.Uint64(t.counter) }
func (t *trial) set(number uint64) { binary.BigEndian.PutUint64(t.counter, number) }

// next increments the counter and returns the first eight bytes of the Destination's hash.
func (t *trial) next() uint64 {
	t.set(t.count() + 1)
	_ = t.hash.(encoding.BinaryUnmarshaler).UnmarshalBinary(t.before)
	t.hash.Write(t.rest)
	t.sum = t.hash.Sum(t.sum[:0])
	return binary.BigEndian.Uint64(t.sum)
}

// Rate returns how many addresses one core tries per second. It measures that for some
// milliseconds, with a Destination like dest.
func Rate(dest i2p.Destination) float64 {
	t := newTrial(dest, 0)
	start := time.Now()
	tried := 0
	for time.Since(start) < 20*time.Millisecond {
		for range batch {
			t.next()
		}
		tried += batch
	}
	return float64(tried) / time.Since(start).Seconds()
}
