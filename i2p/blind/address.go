// Package blind implements encrypted LeaseSets ("Encrypted LeaseSet Specification"): the b33
// address, the blinded key that changes daily, both layers of encryption, and the table of
// authorised clients. It does no I/O. It supports neither lookup secrets nor offline keys.
//
//	site := blind.Site{Keys: keys, Auth: blind.X25519, Clients: clients}
//	entries, err := site.Seal(signedLeaseSet) // store each under its Key
//
//	address, err := blind.ParseAddress(name)
//	leaseSet, err := address.Find(ctx, time.Now(), clientKeys, lookup)
//
// DESIGN.md explains the decisions.
//
// This package is unsupported: any release may change, move or delete it.
package blind

import (
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"filippo.io/edwards25519"

	"github.com/onelease/onelease/i2p"
)

// An Address names a private site. It holds the Destination's public signing key, from which the
// site's netDB key follows for each day. It is comparable.
type Address struct {
	sigType i2p.SigType
	key     [keySize]byte
	// NeedsKey means that visitors need a client key. Addresses that differ only here name the
	// same site.
	NeedsKey bool
}

const (
	keySize = 32
	// An address encodes a flag byte, the two signature types and the key ("B32 for Encrypted Leasesets").
	addressSize   = 3 + keySize
	addressSuffix = ".b32.i2p"

	flagSecret    = 1 << 1
	flagClientKey = 1 << 2
)

var base32Lower = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// AddressOf returns the address that a Destination has as a private site.
func AddressOf(destination i2p.Destination, needsKey bool) (Address, error) {
	key := destination.SigningKey()
	return newAddress(key.Type, key.Key, needsKey)
}

func newAddress(sigType i2p.SigType, key []byte, needsKey bool) (Address, error) {
	if sigType != i2p.SigEd25519 && sigType != i2p.SigRedDSAEd25519 {
		return Address{}, fmt.Errorf("an encrypted LeaseSet needs an Ed25519 or RedDSA key, not %v: %w", sigType, i2p.ErrUnsupported)
	}
	if _, err := new(edwards25519.Point).SetBytes(key); err != nil {
		return Address{}, fmt.Errorf("the signing key is not on the curve: %w", i2p.ErrInvalid)
	}
	return Address{sigType, [keySize]byte(key), needsKey}, nil
}

// IsAddress reports whether name has the form of a b33 address, which is longer than a b32 address.
func IsAddress(name string) bool {
	label, ok := strings.CutSuffix(i2p.HostName(name), addressSuffix)
	return ok && len(label) >= base32Lower.EncodedLen(addressSize)
}

// ParseAddress reads a b33 address: 56 characters and ".b32.i2p". The error is i2p.ErrInvalid or
// i2p.ErrUnsupported.
func ParseAddress(name string) (Address, error) {
	raw, err := base32Lower.DecodeString(strings.TrimSuffix(i2p.HostName(name), addressSuffix))
	if err != nil || len(raw) != addressSize {
		return Address{}, fmt.Errorf("b33 address %.70q: want 56 characters a-z2-7: %w", name, i2p.ErrInvalid)
	}
	maskHeader(raw)
	flags := raw[0]
	sigType := i2p.SigType(raw[1])
	blindedType := i2p.SigType(raw[2])
	if flags&^(flagSecret|flagClientKey) != 0 || blindedType != i2p.SigRedDSAEd25519 {
		return Address{}, fmt.Errorf("b33 address %.70q has a wrong checksum: check it for typing errors: %w", name, i2p.ErrInvalid)
	}
	if flags&flagSecret != 0 {
		return Address{}, fmt.Errorf("b33 address %.70q needs a lookup password: %w", name, i2p.ErrUnsupported)
	}
	a, err := newAddress(sigType, raw[3:], flags&flagClientKey != 0)
	if err != nil {
		return Address{}, fmt.Errorf("b33 address %.70q: %w", name, err)
	}
	return a, nil
}

// maskHeader applies or removes the checksum of an encoded address.
func maskHeader(raw []byte) {
	checksum := crc32.ChecksumIEEE(raw[3:])
	for i := range 3 {
		raw[i] ^= byte(checksum >> (8 * i))
	}
}

// String returns the b33 address.
func (a Address) String() string {
	raw := append([]byte{0, byte(a.sigType), byte(i2p.SigRedDSAEd25519)}, a.key[:]...)
	if a.NeedsKey {
		raw[0] = flagClientKey
	}
	maskHeader(raw)
	return base32Lower.EncodeToString(raw) + addressSuffix
}

// Names reports whether a is an address of the Destination.
func (a Address) Names(destination i2p.Destination) bool {
	own, err := AddressOf(destination, a.NeedsKey)
	return err == nil && own == a
}

// StoreKey returns the site's key in the netDB on the UTC day of t.
func (a Address) StoreKey(t time.Time) i2p.Hash { return storeKey(a.blindedKey(t)) }

func storeKey(blindedKey [keySize]byte) i2p.Hash {
	return sha256.Sum256(slices.Concat(blindedKeyType, blindedKey[:]))
}

var blindedKeyType = binary.BigEndian.AppendUint16(nil, uint16(i2p.SigRedDSAEd25519))

// keyData returns the key with both signature types, the input of all derivations.
func (a Address) keyData() []byte {
	return slices.Concat(a.key[:], binary.BigEndian.AppendUint16(nil, uint16(a.sigType)), blindedKeyType)
}

// blindingFactor returns the specification's alpha for the UTC day of t.
func (a Address) blindingFactor(t time.Time) *edwards25519.Scalar {
	date := t.UTC().Format("20060102")
	seed := derive(labeledHash("I2PGenerateAlpha", a.keyData()), []byte(date), "i2pblinding1", 64)
	return must(edwards25519.NewScalar().SetUniformBytes(seed))
}

// blindedKey returns the public key that signs the site's entries on the UTC day of t.
func (a Address) blindedKey(t time.Time) [keySize]byte {
	public := must(new(edwards25519.Point).SetBytes(a.key[:])) // newAddress has checked it
	offset := new(edwards25519.Point).ScalarBaseMult(a.blindingFactor(t))
	return [keySize]byte(public.Add(public, offset).Bytes())
}

// signBlinded signs with the private half of blindedKey(t). That key never leaves this function,
// because anybody who has it and the address can compute the permanent key.
func (a Address) signBlinded(keys *i2p.Keys, t time.Time, message []byte) ([]byte, error) {
	var private *edwards25519.Scalar
	if a.sigType == i2p.SigEd25519 {
		expanded := sha512.Sum512(keys.Signing)
		private = must(edwards25519.NewScalar().SetBytesWithClamping(expanded[:32]))
	} else {
		private = must(edwards25519.NewScalar().SetUniformBytes(slices.Concat(keys.Signing, make([]byte, 32))))
	}
	private.Add(private, a.blindingFactor(t))
	// Keys signs with a key of another type than the Destination's if that is a transient key.
	signer := i2p.Keys{Signing: private.Bytes(), Offline: &i2p.OfflineSignature{Key: i2p.SigningPublicKey{Type: i2p.SigRedDSAEd25519}}}
	return signer.Sign(message)
}

// layerInput returns the key material that binds both layers to the address, the day's key and the
// entry's date.
func (a Address) layerInput(published time.Time) []byte {
	blindedKey := a.blindedKey(published)
	subcredential := labeledHash("subcredential", slices.Concat(labeledHash("credential", a.keyData()), blindedKey[:]))
	return binary.BigEndian.AppendUint32(subcredential, uint32(published.Unix()))
}

func labeledHash(label string, data []byte) []byte {
	sum := sha256.Sum256(append([]byte(label), data...))
	return sum[:]
}

func derive(salt, secret []byte, info string, size int) []byte {
	return must(hkdf.Key(sha256.New, secret, salt, info, size))
}

// must is for calls that fail only if an argument has the wrong size.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
