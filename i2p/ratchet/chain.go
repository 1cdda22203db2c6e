package ratchet

import (
	"encoding/binary"

	"github.com/onelease/onelease/i2p/noise"
)

const (
	tagSize = 8
	// maxMessages is the number of messages in a tag set. The specification allows two more, but
	// i2pd stops here.
	maxMessages = 65534
)

// A chain derives the tag and the key of each message of a tag set, in order. It cannot be rewound:
// the keys of earlier messages are gone. On the receiving side the tag and key chains advance
// separately, because tags are computed far ahead but a key is derived only when its message
// arrives.
type chain struct {
	Tag      [32]byte
	Constant [32]byte
	Key      [32]byte
	// NextTag and NextKey are the numbers of the messages whose tag and key will be derived next.
	NextTag, NextKey uint16
}

// newChain starts a tag set from the previous tag set's root key and a new secret. It also returns
// the root key for the following tag set.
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

// tagOf returns the tag at the start of a message.
func tagOf(message []byte) uint64 { return binary.LittleEndian.Uint64(message) }

func appendTag(b []byte, tag uint64) []byte { return binary.LittleEndian.AppendUint64(b, tag) }

// A reference identifies a message by its tag set and number, as in an acknowledgement.
type reference uint32

func newReference(set, number int) reference { return reference(set<<16 | number) }
