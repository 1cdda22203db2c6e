package ratchet

import (
	"crypto/ecdh"
	"crypto/rand"
	"encoding/binary"
	"fmt"

	"github.com/onelease/onelease/i2p/noise"
)

// After several thousand messages of a tag set, its sender requests new keys. The next set is
// derived from the root key of the previous one and a Diffie-Hellman secret, to which the two sides
// alternately contribute new keys:
//
//	set        sender's key    receiver's key
//	1          new, ID 0       new, ID 0
//	2, 4, ..   new             as before
//	3, 5, ..   as before       new
//
// Each side retransmits its NextKey block in every message until it sees the effect: the sender
// until the peer's NextKey block arrives, the receiver until a message of the new set arrives.

// Flags of a NextKey block.
const (
	keyPresent byte = 1 << iota // the key follows
	keyReverse                  // from the receiver of the tag set
	keyRequest                  // the sender requests a new key from the receiver
)

// A nextKey is the content of a NextKey block.
type nextKey struct {
	flags byte
	id    uint16
	key   [32]byte
}

// forwardKey and reverseKey return the NextKey blocks, without the keys, that the sender and the
// receiver of a tag set send for it.
func forwardKey(set int) nextKey {
	k := nextKey{id: uint16(set / 2)}
	if set%2 == 0 || set == 1 {
		k.flags |= keyPresent
	}
	if set%2 == 1 {
		k.flags |= keyRequest
	}
	return k
}

func reverseKey(set int) nextKey {
	k := nextKey{flags: keyReverse, id: uint16((set - 1) / 2)}
	if set%2 == 1 {
		k.flags |= keyPresent
	}
	return k
}

func (k nextKey) same(other nextKey) bool { return k.flags == other.flags && k.id == other.id }

func appendNextKey(b []byte, k *nextKey) []byte {
	size := 3
	if k.flags&keyPresent != 0 {
		size += len(k.key)
	}
	b = append(appendBlock(b, blockNextKey, size), k.flags)
	b = binary.BigEndian.AppendUint16(b, k.id)
	if k.flags&keyPresent != 0 {
		b = append(b, k.key[:]...)
	}
	return b
}

func parseNextKey(b []byte) (k nextKey, err error) {
	if len(b) < 3 || (b[0]&keyPresent != 0 && len(b) < 35) {
		return k, fmt.Errorf("%w: NextKey block of %d bytes", errPayload, len(b))
	}
	k = nextKey{flags: b[0], id: binary.BigEndian.Uint16(b[1:])}
	if k.flags&keyPresent != 0 {
		copy(k.key[:], b[3:])
	}
	return k, nil
}

// An exchange holds the keys for the tag sets of one direction.
type exchange struct {
	privateKey *ecdh.PrivateKey
	share      share // our share of the tag sets derived from privateKey
	remote     [32]byte
	// block is the NextKey block that our messages carry while pending is set.
	block   nextKey
	pending bool
}

// offer sets our NextKey block, and generates a new key if the block requires one.
func (e *exchange) offer(block nextKey) (err error) {
	if block.flags&keyPresent != 0 {
		e.privateKey, err = ecdh.X25519().GenerateKey(rand.Reader)
		if err != nil {
			return err
		}
		copy(block.key[:], e.privateKey.PublicKey().Bytes())
	}
	e.block = block
	e.pending = true
	return nil
}

// accept records the key in the peer's NextKey block, if it has one.
func (e *exchange) accept(block nextKey) {
	if block.flags&keyPresent != 0 {
		e.remote = block.key
	}
}

// next derives the tag set that follows the one with the given root key.
func (e *exchange) next(root [32]byte) (chain, [32]byte, error) {
	secret, err := noise.DH(e.privateKey, e.remote[:])
	if err != nil {
		return chain{}, root, err
	}
	key, _ := noise.HKDF(secret, nil, "XDHRatchetTagSet")
	c, next := newChain(root, key)
	return c, next, nil
}
