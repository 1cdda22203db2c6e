package ssu2

import (
	"crypto/rand"
	"encoding/binary"
	"slices"

	"golang.org/x/crypto/chacha20"

	"github.com/onelease/onelease/i2p/noise"
)

var be = binary.BigEndian

// Packet types.
const (
	typeRequest      = 0
	typeCreated      = 1
	typeConfirmed    = 2
	typeData         = 6
	typePeerTest     = 7
	typeRetry        = 9
	typeTokenRequest = 10
	typeHolePunch    = 11
)

const (
	protocolVersion = 2
	flagAckNow      = 1

	keySize     = 32
	shortHeader = 16
	longHeader  = 32
	minPayload  = 8
	minPacket   = shortHeader + minPayload + noise.TagSize

	// We receive packets up to maxMTU, but send only what fits minMTU over IPv6: see DESIGN.md.
	minMTU     = 1280
	maxMTU     = 1500
	maxPacket  = minMTU - 40 - 8
	maxPayload = maxPacket - shortHeader - noise.TagSize
)

type key = [keySize]byte

// A header starts every packet. Data and Session Confirmed have the short form, without the fields
// from network on.
type header struct {
	dest    uint64 // connection ID
	number  uint32
	kind    byte
	flags   byte // the version in long headers, fragment number and count in Session Confirmed
	network byte
	source  uint64
	token   uint64
}

func newLongHeader(kind, network byte, dest, source, token uint64) header {
	return header{dest, uint32(randomID()), kind, protocolVersion, network, source, token}
}

func (h header) appendShort(b []byte) []byte {
	return append(be.AppendUint32(be.AppendUint64(b, h.dest), h.number), h.kind, h.flags, h.network, 0)
}

func (h header) appendLong(b []byte) []byte {
	return be.AppendUint64(be.AppendUint64(h.appendShort(b), h.source), h.token)
}

// randomID returns an unpredictable number whose lower half is not zero.
func randomID() uint64 {
	var b [8]byte
	for be.Uint32(b[4:]) == 0 {
		rand.Read(b[:])
	}
	return be.Uint64(b[:])
}

// nonceID returns the connection ID of the packets that Charlie sends to Alice outside a session.
// The opposite direction uses its complement.
func nonceID(nonce uint32) uint64 { return uint64(nonce)<<32 | uint64(nonce) }

// xorStream applies ChaCha20 to b. I2P starts at block 1.
func xorStream(b []byte, k *key, nonce []byte) {
	c, _ := chacha20.NewUnauthenticatedCipher(k[:], nonce) // the sizes are fixed
	c.SetCounter(1)
	c.XORKeyStream(b, b)
}

// peekID returns the connection ID of a protected packet of at least minPacket bytes.
func peekID(p []byte, k1 *key) uint64 {
	id := [8]byte(p)
	xorStream(id[:], k1, p[len(p)-24:len(p)-12])
	return be.Uint64(id[:])
}

// unprotectShort decrypts the first 16 bytes of p in place, given the result of peekID.
func unprotectShort(p []byte, id uint64, k2 *key) header {
	be.PutUint64(p, id)
	xorStream(p[8:shortHeader], k2, p[len(p)-12:])
	return header{dest: id, number: be.Uint32(p[8:]), kind: p[12], flags: p[13], network: p[14]}
}

// protectedSize returns how many leading bytes of a packet header protection covers.
func protectedSize(kind byte) int {
	switch kind {
	case typeData, typeConfirmed:
		return shortHeader
	case typeRequest, typeCreated:
		return longHeader + keySize
	}
	return longHeader
}

// protect encrypts the header of a complete packet in place. The packet's tail provides the nonces.
func protect(p []byte, k1, k2 *key) []byte {
	if size := protectedSize(p[12]); size > shortHeader {
		xorStream(p[shortHeader:size], k2, make([]byte, chacha20.NonceSize))
	}
	xorStream(p[:8], k1, p[len(p)-24:len(p)-12])
	xorStream(p[8:shortHeader], k2, p[len(p)-12:])
	return p
}

// unprotectLong returns a copy of p with its long header decrypted, or nil if k2 does not yield a
// valid long header. The header is not authenticated yet.
func unprotectLong(p []byte, id uint64, k2 *key, network byte) (header, []byte) {
	masked := [shortHeader]byte(p)
	defer copy(p, masked[:])
	h := unprotectShort(p, id, k2)
	size := protectedSize(h.kind)
	if h.flags != protocolVersion || h.network != network || size == shortHeader || len(p) < size+minPayload+noise.TagSize {
		return header{}, nil
	}
	plain := slices.Clone(p)
	xorStream(plain[shortHeader:size], k2, make([]byte, chacha20.NonceSize))
	h.source = be.Uint64(plain[16:])
	h.token = be.Uint64(plain[24:])
	return h, plain
}

// sealIntro builds a packet that is encrypted with a published introduction key only: Token
// Request, Retry, Peer Test or Hole Punch.
func sealIntro(h header, intro *key, payload []byte) []byte {
	return protect(noise.Seal(h.appendLong(nil), intro, uint64(h.number), payload, h.appendLong(nil)), intro, intro)
}

// openIntro returns the payload of a packet built by sealIntro, given the results of unprotectLong.
func openIntro(h header, intro *key, p []byte) (blocks, bool) {
	payload, err := noise.Open(nil, intro, uint64(h.number), p[longHeader:], p[:longHeader])
	return payload, err == nil
}
