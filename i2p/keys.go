package i2p

import (
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
)

// Keys are a Destination and its private keys. All fields except Destination and Offline are
// secret; printed, logged or in JSON, Keys show only the address. They are safe for concurrent use
// as long as they are not modified.
type Keys struct {
	Destination Destination
	// Encryption is the private key for the Destination's encryption key. It is unused, and is kept
	// so that a key file is written as it was read. It also holds the result of Privacy.
	Encryption []byte
	// Signing is the private signing key: the Destination's, or the transient one if Offline is
	// set. For Ed25519 it is the 32-byte seed, for RSA the modulus and the private exponent.
	Signing []byte
	// Offline, if set, is the Destination's signature of the transient key.
	Offline *OfflineSignature

	// prepared caches the parsed form of Signing. It is stale if a caller has changed Signing.
	prepared *preparedKey
}

// SigType returns the type of the key that Sign uses.
func (k *Keys) SigType() SigType {
	if k.Offline != nil {
		return k.Offline.Key.Type
	}
	return k.Destination.SigType()
}

// Sign signs message. It is slower if a caller has set Signing, since the key is then prepared
// each time.
func (k *Keys) Sign(message []byte) ([]byte, error) {
	p := k.prepared
	if t := k.SigType(); !p.isFor(t, k.Signing) {
		var err error
		if p, err = prepare(t, k.Signing); err != nil {
			return nil, fmt.Errorf("sign: %w", err)
		}
	}
	return p.sign(message)
}

// String returns the b32 address.
func (k Keys) String() string { return k.Destination.Base32() }

// GoString keeps the private keys out of %#v.
func (k Keys) GoString() string { return "i2p.Keys{" + k.String() + "}" }

// MarshalText keeps the private keys out of JSON and of structured logs.
func (k Keys) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

var _ Signer = (*Keys)(nil)

// GenerateKeys generates a new Ed25519 Destination. All routers support that type, and it is the
// fastest to verify.
func GenerateKeys() (*Keys, error) { return GenerateKeysOf(SigEd25519) }

// GenerateKeysOf makes a new Destination with a signing key of type t, or returns ErrUnsupported if
// t is not Known. RSA is slow: SigRSA4096 takes a second of CPU time or more. The unused encryption
// key (of type ElGamal) and the padding repeat one random block of 32 bytes (proposal 161), so that
// the Destination compresses well.
func GenerateKeysOf(t SigType) (*Keys, error) {
	private, err := generateSigning(t)
	if err != nil {
		return nil, fmt.Errorf("generate keys: %w", err)
	}
	public, err := derivePublic(t, private)
	if err != nil {
		return nil, fmt.Errorf("generate keys: %w", err)
	}
	dest, _, err := ParseDestination(encodeDestination(t, public))
	if err != nil {
		return nil, fmt.Errorf("generate keys: %w", err)
	}
	k := &Keys{Destination: dest, Encryption: make([]byte, CryptoElGamal.PrivateSize()), Signing: private}
	k.prepared, err = prepare(t, private)
	if err != nil {
		return nil, fmt.Errorf("generate keys: %w", err)
	}
	return k, nil
}

// encodeDestination encodes the keys. A signing key that is too long for its field continues in
// the certificate ("KeysAndCert"). DSA has no key certificate.
func encodeDestination(t SigType, public []byte) []byte {
	inField := min(len(public), signingField)
	var block [32]byte
	rand.Read(block[:])
	raw := make([]byte, 0, keysSize+certHeaderSize+keyCertMinimum+len(public))
	for len(raw) < keysSize-inField {
		raw = append(raw, block[:]...)
	}
	raw = append(raw[:keysSize-inField], public[:inField]...)
	if t == SigDSASHA1 {
		return append(raw, certNull, 0, 0)
	}
	excess := public[inField:]
	raw = append(raw, certKey)
	raw = binary.BigEndian.AppendUint16(raw, uint16(keyCertMinimum+len(excess)))
	raw = binary.BigEndian.AppendUint16(raw, uint16(t))
	raw = binary.BigEndian.AppendUint16(raw, uint16(CryptoElGamal))
	return append(raw, excess...)
}

// generateSigning makes a private key, in the format of ParseKeys.
func generateSigning(t SigType) ([]byte, error) {
	switch t {
	case SigDSASHA1:
		x, err := rand.Int(rand.Reader, new(big.Int).Sub(dsaParameters.Q, big.NewInt(1)))
		if err != nil {
			return nil, err
		}
		return x.Add(x, big.NewInt(1)).FillBytes(make([]byte, t.PrivateSize())), nil
	case SigECDSAP256:
		return generateECDSA(elliptic.P256())
	case SigECDSAP384:
		return generateECDSA(elliptic.P384())
	case SigECDSAP521:
		return generateECDSA(elliptic.P521())
	case SigRSA2048, SigRSA3072, SigRSA4096:
		return generateRSA(t.PublicSize())
	case SigEd25519, SigEd25519ph:
		seed := make([]byte, t.PrivateSize())
		rand.Read(seed)
		return seed, nil
	case SigRedDSAEd25519:
		return newRedDSA(), nil
	}
	return nil, t.unsupported()
}

func generateECDSA(curve elliptic.Curve) ([]byte, error) {
	key, err := ecdsa.GenerateKey(curve, rand.Reader)
	if err != nil {
		return nil, err
	}
	return key.Bytes()
}

// generateRSA makes a key with a modulus of size bytes.
func generateRSA(size int) ([]byte, error) {
	key, err := rsa.GenerateKey(rand.Reader, 8*size)
	if err != nil {
		return nil, err
	}
	return joinHalves(key.N, key.D, 2*size, nil)
}

// epochKeyInfo separates EpochKey from other uses of the signing key. The number of the epoch
// follows, in 8 bytes.
const epochKeyInfo = "onelease: X25519 key of an epoch, version 1: "

// EpochKey returns the X25519 private key for the LeaseSets of a key epoch, type CryptoX25519.
// It is HKDF-SHA256 over the private signing key, with the Destination's hash as salt, and
// epochKeyInfo and the epoch as info. So every holder of the key file can derive it, and the
// replicated state contains only the number of the epoch, no key.
//
// The trade-off is that an attacker who steals the signing key, and can therefore already take over
// the Destination, can also decrypt the first messages of recorded sessions. With offline keys the
// result is derived from the transient key, so a new transient key needs a new epoch.
func (k *Keys) EpochKey(epoch uint64) (*ecdh.PrivateKey, error) {
	if len(k.Signing) == 0 || k.Destination.IsZero() {
		return nil, errors.New("derive epoch key: Keys has no signing key or no Destination")
	}
	salt := k.Destination.Hash()
	info := binary.BigEndian.AppendUint64([]byte(epochKeyInfo), epoch)
	raw, err := hkdf.Key(sha256.New, k.Signing, salt[:], string(info), 32)
	if err != nil {
		return nil, fmt.Errorf("derive epoch key: %w", err)
	}
	return ecdh.X25519().NewPrivateKey(raw)
}

// streamIDKeyInfo separates StreamIDKey from other uses of the signing key.
const streamIDKeyInfo = "onelease: key of stream IDs, version 1"

// StreamIDKey returns the 32-byte key with which backends hide their tags in stream IDs. It is
// HKDF-SHA256 over the private signing key, with the Destination's hash as salt and
// streamIDKeyInfo as info: secret, and the same after every restart.
func (k *Keys) StreamIDKey() ([]byte, error) {
	if len(k.Signing) == 0 || k.Destination.IsZero() {
		return nil, errors.New("derive stream ID key: Keys has no signing key or no Destination")
	}
	salt := k.Destination.Hash()
	key, err := hkdf.Key(sha256.New, k.Signing, salt[:], streamIDKeyInfo, 32)
	if err != nil {
		return nil, fmt.Errorf("derive stream ID key: %w", err)
	}
	return key, nil
}
