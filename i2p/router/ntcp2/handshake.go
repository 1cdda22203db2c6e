package ntcp2

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
)

const (
	keySize     = 32
	optionsSize = 16
	// helloSize is the size of messages 1 and 2 without their padding: the ephemeral key, and the
	// encrypted options.
	helloSize = keySize + optionsSize + noise.TagSize
	// maxHelloPadding keeps messages 1 and 2 within 287 bytes, beyond which i2pd closes the
	// connection.
	maxHelloPadding = 287 - helloSize
	// maxPeerPadding is the maximum padding that the specification allows a peer, from version
	// 0.9.69.
	maxPeerPadding = 880
	// staticSize is the size of the first part of message 3, the encrypted static key.
	staticSize = keySize + noise.TagSize
	// maxPayload limits the second part of message 3, which contains a RouterInfo. Java I2P has the
	// same limit.
	maxPayload = 6000

	protocolVersion = 2
)

// errHandshake means that the peer's message violates the protocol.
var errHandshake = errors.New("invalid handshake")

// A handshake is the state of one side. It does no I/O.
//
//	initiator                                  responder
//	sendHello  ->  1: X, options, padding  ->  readHello, readPadding
//	readHello  <-  2: Y, options, padding  <-  sendHello
//	confirm    ->  3: static key, payload  ->  readConfirm
//
// Both then have the same keys. The pattern is Noise XK. X and Y are also encrypted with AES-CBC,
// under the responder's hash, so that they look random; the CBC state carries over from X to Y.
type handshake struct {
	noise     noise.State
	block     cipher.Block
	iv        [aes.BlockSize]byte
	ephemeral *ecdh.PrivateKey
	remote    [keySize]byte // the peer's ephemeral key
}

// newHandshake starts from the responder's published hash, static key and IV. ephemeral is this
// side's key for this handshake.
func newHandshake(responder i2p.Hash, static []byte, iv [aes.BlockSize]byte, ephemeral *ecdh.PrivateKey) *handshake {
	h := &handshake{noise: noise.New(noise.XK), iv: iv, ephemeral: ephemeral}
	h.block, _ = aes.NewCipher(responder[:]) // NewCipher fails only if the key has the wrong size
	h.noise.MixHash(static)
	return h
}

// newEphemeral generates the key of one handshake.
func newEphemeral() (*ecdh.PrivateKey, error) { return ecdh.X25519().GenerateKey(rand.Reader) }

// randomPadding returns the padding of message 1 or 2, with i2pd's lengths.
func randomPadding() []byte {
	b := make([]byte, mathrand.IntN(maxHelloPadding))
	rand.Read(b)
	return b
}

// options are the encrypted part of messages 1 and 2. Message 2 has only the padding and the clock.
type options struct {
	network byte
	version byte
	padding int
	payload int // size of the second part of message 3
	clock   time.Time
}

func (o options) encode() []byte {
	b := make([]byte, optionsSize)
	b[0], b[1] = o.network, o.version
	binary.BigEndian.PutUint16(b[2:], uint16(o.padding))
	binary.BigEndian.PutUint16(b[4:], uint16(o.payload))
	binary.BigEndian.PutUint32(b[8:], uint32(o.clock.Add(time.Second/2).Unix()))
	return b
}

// sendHello returns message 1 or 2. remote is the peer's key for the key exchange: its static one
// for message 1, its ephemeral one for message 2.
func (h *handshake) sendHello(remote []byte, o options, padding []byte) ([]byte, error) {
	b := make([]byte, 0, helloSize+len(padding))
	b = append(b, h.ephemeral.PublicKey().Bytes()...)
	h.noise.MixHash(b)
	if err := h.noise.MixDH(h.ephemeral, remote); err != nil {
		return nil, err
	}
	cipher.NewCBCEncrypter(h.block, h.iv[:]).CryptBlocks(b, b)
	h.iv = [aes.BlockSize]byte(b[keySize-aes.BlockSize:])
	o.padding = len(padding)
	b = h.noise.Seal(b, o.encode())
	h.readPadding(padding)
	return append(b, padding...), nil
}

// readHello reads message 1 or 2 without its padding, which must be read next. private is our key
// for the key exchange: the static one for message 1, the ephemeral one for message 2.
func (h *handshake) readHello(b []byte, private *ecdh.PrivateKey) (options, error) {
	iv := h.iv
	h.iv = [aes.BlockSize]byte(b[keySize-aes.BlockSize:])
	cipher.NewCBCDecrypter(h.block, iv[:]).CryptBlocks(h.remote[:], b[:keySize])
	h.noise.MixHash(h.remote[:])
	if err := h.noise.MixDH(private, h.remote[:]); err != nil {
		return options{}, err
	}
	plain, err := h.noise.Open(nil, b[keySize:helloSize])
	if err != nil {
		return options{}, err
	}
	o := options{
		network: plain[0],
		version: plain[1],
		padding: int(binary.BigEndian.Uint16(plain[2:])),
		payload: int(binary.BigEndian.Uint16(plain[4:])),
		clock:   time.Unix(int64(binary.BigEndian.Uint32(plain[8:])), 0),
	}
	if o.padding > maxPeerPadding {
		return o, fmt.Errorf("padding of %d bytes: %w", o.padding, errHandshake)
	}
	return o, nil
}

// readPadding hashes the padding of message 1 or 2.
func (h *handshake) readPadding(b []byte) {
	if len(b) > 0 {
		h.noise.MixHash(b)
	}
}

// confirm returns message 3.
func (h *handshake) confirm(static *ecdh.PrivateKey, payload []byte) ([]byte, error) {
	b := make([]byte, 0, staticSize+len(payload)+noise.TagSize)
	b = h.noise.Seal(b, static.PublicKey().Bytes())
	if err := h.noise.MixDH(static, h.remote[:]); err != nil {
		return nil, err
	}
	return h.noise.Seal(b, payload), nil
}

// readConfirm reads message 3.
func (h *handshake) readConfirm(b []byte) (static, payload []byte, err error) {
	if static, err = h.noise.Open(nil, b[:staticSize]); err != nil {
		return nil, nil, err
	}
	if err = h.noise.MixDH(h.ephemeral, static); err != nil {
		return nil, nil, err
	}
	payload, err = h.noise.Open(nil, b[staticSize:])
	return static, payload, err
}

// directions returns the ciphers of both directions after message 3.
func (h *handshake) directions() (initiator, responder direction) {
	keyA, keyB := noise.HKDF(h.noise.Chain[:], nil, "")
	lengths, _ := noise.HKDF(h.noise.Chain[:], nil, "ask")
	lengths, _ = noise.HKDF(lengths[:], append(h.noise.Hash[:], "siphash"...), "")
	lengthsA, lengthsB := noise.HKDF(lengths[:], nil, "")
	return newDirection(keyA, lengthsA), newDirection(keyB, lengthsB)
}
