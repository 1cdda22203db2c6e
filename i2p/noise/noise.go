// Package noise implements the symmetric state of the Noise protocol framework with X25519,
// ChaCha20-Poly1305 and SHA-256. I2P uses it in four places: NTCP2 (pattern XK), tunnel build
// records and garlic for routers (N), and the end-to-end sessions of ECIES-X25519-AEAD-Ratchet
// (IK). Callers implement the handshakes themselves, with one call per token:
//
//	s := noise.New(noise.N)
//	s.MixHash(remoteStatic)                  // pre-message
//	s.MixHash(ephemeral.PublicKey().Bytes()) // e
//	err := s.MixDH(ephemeral, remoteStatic)  // es
//	sealed := s.Seal(nil, payload)
//
// This package is unsupported: any release may change, move or delete it.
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

// TagSize is the number of bytes that Seal adds to a plaintext.
const TagSize = chacha20poly1305.Overhead

// ErrOpen means that a ciphertext was modified or was sealed with a different key.
var ErrOpen = errors.New("message authentication failed")

// A State is the symmetric state of one handshake. It may be copied to continue from the same point
// twice, but the copy and the original must not both seal with the same key and nonce.
type State struct {
	// Hash is the handshake hash. It covers all messages so far, and is the associated data of the
	// next ciphertext.
	Hash [32]byte
	// Chain is the chaining key, from which the post-handshake keys are derived.
	Chain [32]byte

	key   [32]byte
	nonce uint64
}

// New starts a handshake of the named protocol with an empty prologue. A name of up to 32 bytes is
// used directly as the initial hash. A longer name is hashed with SHA-256.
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

// MixKey derives a new chaining key and a new cipher key from a shared secret.
func (s *State) MixKey(secret []byte) {
	s.Chain, s.key = HKDF(s.Chain[:], secret, "")
	s.nonce = 0
}

// MixDH calls MixKey with the shared secret of two X25519 keys. It fails for a low-order public
// key, which would yield a publicly known secret.
func (s *State) MixDH(private *ecdh.PrivateKey, public []byte) error {
	secret, err := DH(private, public)
	if err == nil {
		s.MixKey(secret)
	}
	return err
}

// Seal encrypts plain, appends the ciphertext to dst, and mixes the ciphertext into the hash.
func (s *State) Seal(dst, plain []byte) []byte {
	at := len(dst)
	dst = Seal(dst, &s.key, s.nonce, plain, s.Hash[:])
	s.nonce++
	s.MixHash(dst[at:])
	return dst
}

// Open decrypts sealed, appends the plaintext to dst, and mixes sealed into the hash. On error the
// state is unchanged.
func (s *State) Open(dst, sealed []byte) ([]byte, error) {
	hash := s.Hash
	s.MixHash(sealed) // before decrypting, since dst may overlap sealed
	plain, err := Open(dst, &s.key, s.nonce, sealed, hash[:])
	if err != nil {
		s.Hash = hash
		return nil, err
	}
	s.nonce++
	return plain, nil
}

// DH returns the shared secret of two X25519 keys.
func DH(private *ecdh.PrivateKey, public []byte) ([]byte, error) {
	key, err := ecdh.X25519().NewPublicKey(public)
	if err != nil {
		return nil, fmt.Errorf("X25519 public key: %w", err)
	}
	return private.ECDH(key)
}

// HKDF returns the two halves of 64 bytes of HKDF-SHA-256 output (RFC 5869). I2P's specifications
// write this as HKDF(salt, secret, info, 64). salt and secret may be up to 64 bytes long, and info
// up to 32.
func HKDF(salt, secret []byte, info string) (a, b [32]byte) {
	key := hmac(salt, secret, "", 0)
	a = hmac(key[:], nil, info, 1)
	return a, hmac(key[:], a[:], info, 2)
}

// hmac returns the HMAC-SHA-256 of data, info and, unless it is 0, count. Unlike crypto/hmac it
// does not allocate, which matters because sessions call it several times per message.
func hmac(key, data []byte, info string, count byte) [32]byte {
	var inner [64 + 64 + 32 + 1]byte
	var outer [64 + 32]byte
	if len(key) > 64 || len(data) > 64 || len(info) > 32 {
		panic("noise: HKDF input too long")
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

// Seal encrypts plain with ChaCha20-Poly1305 and appends the result to dst. A number must never be
// reused with the same key.
func Seal(dst []byte, key *[32]byte, number uint64, plain, associated []byte) []byte {
	aead, _ := chacha20poly1305.New(key[:]) // cannot fail for a 32-byte key
	nonce := Nonce(number)
	return aead.Seal(dst, nonce[:], plain, associated)
}

// Open decrypts the output of Seal and appends the plaintext to dst. It returns ErrOpen if
// authentication fails.
func Open(dst []byte, key *[32]byte, number uint64, sealed, associated []byte) ([]byte, error) {
	aead, _ := chacha20poly1305.New(key[:])
	nonce := Nonce(number)
	plain, err := aead.Open(dst, nonce[:], sealed, associated)
	if err != nil {
		return nil, ErrOpen
	}
	return plain, nil
}

// Nonce returns the ChaCha20-Poly1305 nonce for a message number: four zero bytes followed by the
// number in little-endian order.
func Nonce(number uint64) (nonce [chacha20poly1305.NonceSize]byte) {
	binary.LittleEndian.PutUint64(nonce[4:], number)
	return nonce
}
