package ntcp2

import (
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"math/bits"
	"math/rand/v2"
	"time"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
)

// After the handshake both sides send frames: a length of 2 bytes, masked, and encrypted blocks of
// "type 1, length 2, data". Padding is the last block.
const (
	blockDateTime    = 0
	blockOptions     = 1
	blockRouterInfo  = 2
	blockMessage     = 3
	blockTermination = 4
	blockPadding     = 254

	lengthSize = 2
	headerSize = 3 // of a block
	// maxFrame is the largest value of a frame's length.
	maxFrame = 0xffff
)

// A direction encrypts or decrypts the frames of one direction.
type direction struct {
	aead   cipher.AEAD
	nonce  [chacha20poly1305.NonceSize]byte
	number uint64
	// The length of each frame is masked by the next value of a SipHash chain.
	key  [2]uint64
	mask uint64
}

func newDirection(key, lengths [32]byte) direction {
	d := direction{mask: binary.LittleEndian.Uint64(lengths[16:])}
	d.aead, _ = chacha20poly1305.New(key[:]) // New fails only if the key has the wrong size
	d.key[0], d.key[1] = binary.LittleEndian.Uint64(lengths[:]), binary.LittleEndian.Uint64(lengths[8:])
	return d
}

// maskLength masks or unmasks the length of the next frame.
func (d *direction) maskLength(n uint16) uint16 {
	d.mask = sipHash(d.key, d.mask)
	return n ^ uint16(d.mask)
}

func (d *direction) nextNonce() []byte {
	d.nonce = noise.Nonce(d.number)
	d.number++
	return d.nonce[:]
}

// seal encrypts the blocks in b[2:] into a frame, in place if b has room for the tag.
func (d *direction) seal(b []byte) []byte {
	b = d.aead.Seal(b[:lengthSize], d.nextNonce(), b[lengthSize:], nil)
	binary.BigEndian.PutUint16(b, d.maskLength(uint16(len(b)-lengthSize)))
	return b
}

// open decrypts a frame in place, and returns its blocks.
func (d *direction) open(sealed []byte) ([]byte, error) {
	return d.aead.Open(sealed[:0], d.nextNonce(), sealed, nil)
}

// sipHash returns the SipHash-2-4 of m's 8 little-endian bytes.
func sipHash(key [2]uint64, m uint64) uint64 {
	v0, v1 := key[0]^0x736f6d6570736575, key[1]^0x646f72616e646f6d
	v2, v3 := key[0]^0x6c7967656e657261, key[1]^0x7465646279746573
	rounds := func(n int) {
		for range n {
			v0 += v1
			v2 += v3
			v1 = bits.RotateLeft64(v1, 13) ^ v0
			v3 = bits.RotateLeft64(v3, 16) ^ v2
			v0 = bits.RotateLeft64(v0, 32)
			v2 += v1
			v0 += v3
			v1 = bits.RotateLeft64(v1, 17) ^ v2
			v3 = bits.RotateLeft64(v3, 21) ^ v0
			v2 = bits.RotateLeft64(v2, 32)
		}
	}
	v3 ^= m
	rounds(2)
	v0 ^= m
	const length = 8 << 56
	v3 ^= length
	rounds(2)
	v0 ^= length
	v2 ^= 0xff
	rounds(4)
	return v0 ^ v1 ^ v2 ^ v3
}

// errBlock means that a block ends beyond its frame.
var errBlock = errors.New("a block is longer than its frame")

// nextBlock splits the first block off.
func nextBlock(b []byte) (kind byte, data, rest []byte, err error) {
	if len(b) < headerSize || len(b) < headerSize+int(binary.BigEndian.Uint16(b[1:])) {
		return 0, nil, nil, errBlock
	}
	end := headerSize + int(binary.BigEndian.Uint16(b[1:]))
	return b[0], b[headerSize:end], b[end:], nil
}

func appendHeader(b []byte, kind byte, size int) []byte {
	return binary.BigEndian.AppendUint16(append(b, kind), uint16(size))
}

func appendDateTime(b []byte, now time.Time) []byte {
	b = appendHeader(b, blockDateTime, 4)
	return binary.BigEndian.AppendUint32(b, uint32(now.Add(time.Second/2).Unix()))
}

// appendRouterInfo appends the block without the flag that asks for flooding.
func appendRouterInfo(b []byte, ri *i2p.RouterInfo) []byte {
	raw := ri.Bytes()
	return append(append(appendHeader(b, blockRouterInfo, 1+len(raw)), 0), raw...)
}

// appendTermination appends the reason, and the number of valid frames received.
func appendTermination(b []byte, reason reason, frames uint64) []byte {
	b = appendHeader(b, blockTermination, 9)
	return append(binary.BigEndian.AppendUint64(b, frames), byte(reason))
}

// maxPaddingBlock is the maximum number of bytes that appendPadding appends.
const maxPaddingBlock = headerSize + 268

// appendPadding appends as much padding as i2pd does: up to 6 % of the frame's size, or of 256
// bytes if the frame is smaller.
func appendPadding(b []byte) []byte {
	room := maxFrame - noise.TagSize - headerSize - (len(b) - lengthSize)
	if room < 0 {
		return b
	}
	limit := min(max(len(b)-lengthSize, 256)*6/100, maxPaddingBlock-headerSize, room)
	size := rand.IntN(limit + 1)
	b = appendHeader(b, blockPadding, size)
	return append(b, make([]byte, size)...)
}
