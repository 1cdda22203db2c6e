package i2np

import (
	"crypto/ecdh"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	mathrand "math/rand/v2"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
)

// A Delivery is the kind of recipient that a clove goes to.
type Delivery byte

// The delivery types.
const (
	ToReceiver    Delivery = 0 // the router that decrypts the garlic
	ToDestination Delivery = 1
	ToRouter      Delivery = 2
	ToTunnel      Delivery = 3
)

// A Clove is a message inside garlic, with its delivery instructions.
type Clove struct {
	Delivery Delivery
	To       i2p.Hash // the recipient's hash; unused for ToReceiver
	Tunnel   uint32   // for ToTunnel: the tunnel ID at the gateway router To
	Message  Message
}

// Blocks of a garlic payload.
const (
	blockDateTime   = 0
	blockClove      = 11
	blockPadding    = 254
	blockHeaderSize = 3
)

// The largest payloads whose garlic fits into one tunnel message. fullForRouter is for garlic that
// is encrypted for a router and delivered to one; fullTagged is for tagged garlic delivered to the
// tunnel's endpoint.
const (
	fullForRouter = 900
	fullTagged    = 956
	maxPadding    = 15
)

// appendPadding appends up to 15 bytes of padding by i2pd's rule, so that floodfills cannot
// distinguish our Destinations from i2pd's. It adds none to a full payload, and never so much that
// the garlic needs another tunnel message.
func appendPadding(b []byte, full int) []byte {
	room := full - len(b) - blockHeaderSize
	if room >= -blockHeaderSize && room <= 0 {
		return b
	}
	size := mathrand.IntN(maxPadding + 1)
	if room > 0 && size > room {
		size %= room
	}
	b = append(b, blockPadding, 0, byte(size))
	return append(b, make([]byte, size)...)
}

// appendClove appends c as a block.
func appendClove(b []byte, c Clove) []byte {
	b = append(b, blockClove, 0, 0)
	start := len(b)
	b = append(b, byte(c.Delivery)<<5)
	if c.Delivery != ToReceiver {
		b = append(b, c.To[:]...)
	}
	if c.Delivery == ToTunnel {
		b = binary.BigEndian.AppendUint32(b, c.Tunnel)
	}
	b = c.Message.AppendShort(b)
	binary.BigEndian.PutUint16(b[start-2:], uint16(len(b)-start))
	return b
}

func parseClove(b []byte) (c Clove, err error) {
	errShort := fmt.Errorf("garlic clove: %w", i2p.ErrTruncated)
	if len(b) < 1 {
		return c, errShort
	}
	c.Delivery = Delivery(b[0] >> 5 & 3)
	b = b[1:]
	if c.Delivery != ToReceiver {
		if len(b) < i2p.HashSize {
			return c, errShort
		}
		c.To = i2p.Hash(b[:i2p.HashSize])
		b = b[i2p.HashSize:]
	}
	if c.Delivery == ToTunnel {
		if len(b) < 4 {
			return c, errShort
		}
		c.Tunnel = binary.BigEndian.Uint32(b)
		b = b[4:]
	}
	c.Message, err = ParseShort(b)
	return c, err
}

// parseCloves reads the cloves of a payload and skips all other blocks.
func parseCloves(b []byte) (cloves []Clove, err error) {
	for len(b) > 0 {
		if len(b) < blockHeaderSize {
			return nil, fmt.Errorf("garlic block: %w", i2p.ErrTruncated)
		}
		kind := b[0]
		size := int(binary.BigEndian.Uint16(b[1:]))
		if b = b[blockHeaderSize:]; len(b) < size {
			return nil, fmt.Errorf("garlic block of %d bytes, want %d: %w", len(b), size, i2p.ErrTruncated)
		}
		if kind == blockClove {
			c, err := parseClove(b[:size])
			if err != nil {
				return nil, err
			}
			cloves = append(cloves, c)
		}
		b = b[size:]
	}
	return cloves, nil
}

// GarlicBody returns the body of a garlic message: sealed, prefixed with its size.
func GarlicBody(sealed []byte) []byte {
	return append(binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(sealed)), uint32(len(sealed))), sealed...)
}

// Sealed is the inverse of GarlicBody. The result aliases body.
func Sealed(body []byte) ([]byte, error) {
	if len(body) < 4 {
		return nil, fmt.Errorf("garlic of %d bytes: %w", len(body), i2p.ErrTruncated)
	}
	size := binary.BigEndian.Uint32(body)
	if body = body[4:]; uint64(size) > uint64(len(body)) {
		return nil, fmt.Errorf("garlic of %d bytes, want %d: %w", len(body), size, i2p.ErrTruncated)
	}
	return body[:size], nil
}

// SealForRouter encrypts cloves anonymously for the router with that X25519 key.
func SealForRouter(key [32]byte, cloves ...Clove) (Message, error) {
	payload := append([]byte{blockDateTime, 0, 4}, 0, 0, 0, 0)
	binary.BigEndian.PutUint32(payload[blockHeaderSize:], uint32(time.Now().Unix()))
	for _, c := range cloves {
		payload = appendClove(payload, c)
	}
	sealed, _, err := SealN(key, appendPadding(payload, fullForRouter))
	if err != nil {
		return Message{}, fmt.Errorf("garlic for a router: %w", err)
	}
	return New(TypeGarlic, GarlicBody(sealed)), nil
}

// OpenForRouter decrypts a garlic body that SealForRouter made for private's public key.
func OpenForRouter(private *ecdh.PrivateKey, body []byte) ([]Clove, error) {
	sealed, err := Sealed(body)
	if err != nil {
		return nil, err
	}
	payload, _, err := OpenN(private, sealed)
	if err != nil {
		return nil, fmt.Errorf("garlic for a router: %w", err)
	}
	return parseCloves(payload)
}

// SealTagged encrypts cloves for the router or Destination that issued the key, as in a reply to a
// lookup or tunnel build. A ReplyKey must be used for only one message.
func SealTagged(key ReplyKey, cloves ...Clove) Message {
	var payload []byte
	for _, c := range cloves {
		payload = appendClove(payload, c)
	}
	sealed := noise.Seal(key.Tag[:len(key.Tag):len(key.Tag)], &key.Key, 0, appendPadding(payload, fullTagged), key.Tag[:])
	return New(TypeGarlic, GarlicBody(sealed))
}

// TagOf returns the tag of a garlic body that SealTagged may have made. The recipient keeps the
// keys of the tags that it has issued.
func TagOf(body []byte) (tag [8]byte, ok bool) {
	sealed, err := Sealed(body)
	if err != nil || len(sealed) < len(tag)+noise.TagSize {
		return tag, false
	}
	return [8]byte(sealed), true
}

// OpenTagged decrypts the cloves of a body that SealTagged made.
func OpenTagged(key ReplyKey, body []byte) ([]Clove, error) {
	sealed, err := Sealed(body)
	if err != nil {
		return nil, err
	}
	if len(sealed) < len(key.Tag) {
		return nil, fmt.Errorf("tagged garlic: %w", i2p.ErrTruncated)
	}
	payload, err := noise.Open(nil, &key.Key, 0, sealed[len(key.Tag):], key.Tag[:])
	if err != nil {
		return nil, fmt.Errorf("tagged garlic: %w", err)
	}
	return parseCloves(payload)
}

// SealN encrypts plain for an X25519 key with the one-way Noise handshake N: an ephemeral key, then
// the ciphertext. The returned state derives further keys of the exchange.
func SealN(key [32]byte, plain []byte) ([]byte, noise.State, error) {
	ephemeral, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return nil, noise.State{}, err
	}
	s := noise.New(noise.N)
	s.MixHash(key[:])
	public := ephemeral.PublicKey().Bytes()
	s.MixHash(public)
	if err := s.MixDH(ephemeral, key[:]); err != nil {
		return nil, s, err
	}
	sealed := make([]byte, 0, len(public)+len(plain)+noise.TagSize)
	return s.Seal(append(sealed, public...), plain), s, nil
}

// OpenN decrypts what SealN encrypted for private's public key.
func OpenN(private *ecdh.PrivateKey, sealed []byte) ([]byte, noise.State, error) {
	s := noise.New(noise.N)
	if len(sealed) < 32+noise.TagSize {
		return nil, s, fmt.Errorf("sealed text of %d bytes: %w", len(sealed), i2p.ErrTruncated)
	}
	s.MixHash(private.PublicKey().Bytes())
	s.MixHash(sealed[:32])
	if err := s.MixDH(private, sealed[:32]); err != nil {
		return nil, s, err
	}
	plain, err := s.Open(nil, sealed[32:])
	return plain, s, err
}
