// Package noise is the symmetric state of the Noise protocol framework with
// X25519, ChaCha20-Poly1305 and SHA-256, as I2P uses it in four places: NTCP2
// (pattern XK), tunnel build records and garlic for routers (N), and the
// end-to-end sessions of ECIES-X25519-AEAD-Ratchet (IK). A handshake is written
// out by its package, one call a token:
//
//	s := noise.New(noise.N)
//	s.MixHash(remoteStatic)                  // pre-message
//	s.MixHash(ephemeral.PublicKey().Bytes()) // e
//	err := s.MixDH(ephemeral, remoteStatic)  // es
//	sealed := s.Seal(nil, payload)
package noise

import (
	"crypto/ecdh"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/crypto/chacha20poly1305"
)

// Protocol names of I2P's handshakes.
const (
	N  = "Noise_N_25519_ChaChaPoly_SHA256"
	XK = "Noise_XKaesobfse+hs2+hs3_25519_ChaChaPoly_SHA256"
	IK = "Noise_IKelg2+hs2_25519_ChaChaPoly_SHA256"
)

// TagSize is what Seal adds to a text, in bytes.
const TagSize = chacha20poly1305.Overhead

// ErrOpen says that a sealed text was changed, or sealed under another key.
var ErrOpen = errors.New("message authentication failed")

// A State is the symmetric state of one handshake. It may be copied to go on
// from the same point twice; a copy must not seal where the original did.
type State struct {
	// Hash covers all that was sent so far, and is the associated data of the
	// next sealed text.
	Hash [32]byte
	// Chain is the chaining key, from which the keys after the handshake come.
	Chain [32]byte

	key   [32]byte
	nonce uint64
}

// New starts a handshake of the named protocol with an empty prologue. Names of
// up to 32 bytes are the first hash as they are, longer ones by their SHA-256.
func New(protocol string) State {
	var s State
	if len(protocol) <= len(s.Hash) {
		copy(s.Hash[:], protocol)
	} else {
		s.Hash = sha256.Sum256([]byte(protocol))
	}
	s.Chain = s.Hash
	s.MixHash(nil)
	return s
}

// MixHash adds data that both sides know to the hash.
func (s *State) MixHash(data []byte) {
	h := sha256.New()
	h.Write(s.Hash[:])
	h.Write(data)
	h.Sum(s.Hash[:0])
}

// MixKey makes a new chaining key and a new cipher key from a shared secret.
func (s *State) MixKey(secret []byte) {
	s.Chain, s.key = HKDF(s.Chain[:], secret, "")
	s.nonce = 0
}

// MixDH is MixKey with the shared secret of two X25519 keys. It fails for a
// public key of low order, with which the secret would be known to everybody.
func (s *State) MixDH(private *ecdh.PrivateKey, public []byte) error {
	secret, err := DH(private, public)
	if err == nil {
		s.MixKey(secret)
	}
	return err
}

// Seal appends the sealed text to dst, and mixes it into the hash.
func (s *State) Seal(dst, plain []byte) []byte {
	at := len(dst)
	dst = Seal(dst, &s.key, s.nonce, plain, s.Hash[:])
	s.nonce++
	s.MixHash(dst[at:])
	return dst
}

// Open appends the text of sealed to dst, and mixes sealed into the hash. After
// an error the state is as it was.
func (s *State) Open(dst, sealed []byte) ([]byte, error) {
	hash := s.Hash
	s.MixHash(sealed) // first, since dst may share its memory with sealed
	plain, err := Open(dst, &s.key, s.nonce, sealed, hash[:])
	if err != nil {
		s.Hash = hash
		return nil, err
	}
	s.nonce++
	return plain, nil
}

// DH is the shared secret of two X25519 keys.
func DH(private *ecdh.PrivateKey, public []byte) ([]byte, error) {
	key, err := ecdh.X25519().NewPublicKey(public)
	if err != nil {
		return nil, fmt.Errorf("X25519 public key: %w", err)
	}
	return private.ECDH(key)
}

// HKDF is RFC 5869's with SHA-256 and an output of 64 bytes, in halves. I2P's
// specifications write it as HKDF(salt, secret, info, 64). salt and secret have up
// to 64 bytes, info up to 32.
func HKDF(salt, secret []byte, info string) (a, b [32]byte) {
	key := hmac(salt, secret, "", 0)
	a = hmac(key[:], nil, info, 1)
	return a, hmac(key[:], a[:], info, 2)
}

// hmac is HMAC-SHA-256 of data, info and, if it is not 0, count. Sessions take
// several for each message, so it makes nothing that the garbage collector has to
// remove, as the standard library's does.
func hmac(key, data []byte, info string, count byte) [32]byte {
	var inner [64 + 64 + 32 + 1]byte
	var outer [64 + 32]byte
	if len(key) > 64 || len(data) > 64 || len(info) > 32 {
		panic("noise: input of HKDF too long")
	}
	copy(inner[:], key)
	for i := 0; i < 64; i += 8 {
		word := binary.NativeEndian.Uint64(inner[i:])
		binary.NativeEndian.PutUint64(inner[i:], word^0x3636363636363636)
		binary.NativeEndian.PutUint64(outer[i:], word^0x5c5c5c5c5c5c5c5c)
	}
	n := 64 + copy(inner[64:], data)
	n += copy(inner[n:], info)
	if count != 0 {
		inner[n] = count
		n++
	}
	sum := sha256.Sum256(inner[:n])
	copy(outer[64:], sum[:])
	return sha256.Sum256(outer[:])
}

// Seal appends plain, sealed by ChaCha20-Poly1305, to dst. A key must never seal
// two texts with one number.
func Seal(dst []byte, key *[32]byte, number uint64, plain, associated []byte) []byte {
	aead, _ := chacha20poly1305.New(key[:]) // fails for other key sizes only
	nonce := Nonce(number)
	return aead.Seal(dst, nonce[:], plain, associated)
}

// Open appends the text that Seal sealed to dst; ErrOpen if it was changed.
func Open(dst []byte, key *[32]byte, number uint64, sealed, associated []byte) ([]byte, error) {
	aead, _ := chacha20poly1305.New(key[:])
	nonce := Nonce(number)
	plain, err := aead.Open(dst, nonce[:], sealed, associated)
	if err != nil {
		return nil, ErrOpen
	}
	return plain, nil
}

// Nonce is a message number as ChaCha20-Poly1305 takes it: four zero bytes, then
// the number, little-endian.
func Nonce(number uint64) (nonce [chacha20poly1305.NonceSize]byte) {
	binary.LittleEndian.PutUint64(nonce[4:], number)
	return nonce
}
