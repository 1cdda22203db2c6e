package ratchet

import (
	"encoding/binary"

	"github.com/onelease/onelease/internal/protocol/noise"
)

const (
	tagSize = 8
	// maxMessages is how many messages a tag set has. The specification allows
	// two more, but i2pd ends here.
	maxMessages = 65534
)

// A chain makes the tag and the key of each message of a tag set, in order. It
// cannot go back: the keys of messages before its position are gone. Its two
// halves move apart on the receiving side, which knows tags far ahead but makes
// a key only once its message is there.
type chain struct {
	Tag      [32]byte
	Constant [32]byte
	Key      [32]byte
	// NextTag and NextKey are the message numbers that nextTag and nextKey belong to.
	NextTag, NextKey uint16
}

// newChain starts a tag set from the root key of the one before it and a new
// secret. It also returns the root key for the tag set after it.
func newChain(root, secret [32]byte) (c chain, next [32]byte) {
	next, start := noise.HKDF(root[:], secret[:], "KDFDHRatchetStep")
	c.Tag, c.Key = noise.HKDF(start[:], nil, "TagAndKeyGenKeys")
	c.Tag, c.Constant = noise.HKDF(c.Tag[:], nil, "STInitialization")
	return c, next
}

func (c *chain) nextTag() uint64 {
	var t [32]byte
	c.Tag, t = noise.HKDF(c.Tag[:], c.Constant[:], "SessionTagKeyGen")
	c.NextTag++
	return binary.LittleEndian.Uint64(t[:])
}

func (c *chain) nextKey() (key [32]byte) {
	c.Key, key = noise.HKDF(c.Key[:], nil, "SymmetricRatchet")
	c.NextKey++
	return key
}

// tagOf is the tag at the start of a message.
func tagOf(message []byte) uint64 { return binary.LittleEndian.Uint64(message) }

func appendTag(b []byte, tag uint64) []byte { return binary.LittleEndian.AppendUint64(b, tag) }

// A reference is the tag set and the number of a message, as an acknowledgement
// names it.
type reference uint32

func refer(set, number int) reference { return reference(set<<16 | number) }
