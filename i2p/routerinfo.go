package i2p

import (
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"slices"
	"time"
)

// A RouterIdentity holds a router's public keys. It has the same format as a Destination but,
// unlike a Destination's, its encryption key is used.
type RouterIdentity struct{ keys Destination }

// Hash returns the router's hash, its key in the netDB and its name in tunnels.
func (id RouterIdentity) Hash() Hash { return id.keys.Hash() }

// Bytes returns a copy of the encoded identity.
func (id RouterIdentity) Bytes() []byte { return id.keys.Bytes() }

// SigningKey returns the key that signs the router's RouterInfos.
func (id RouterIdentity) SigningKey() SigningPublicKey { return id.keys.SigningKey() }

// EncryptionKey returns the X25519 key for tunnel build requests and garlic messages to the
// router, or false for routers that still have another type.
func (id RouterIdentity) EncryptionKey() (key [32]byte, ok bool) {
	if id.keys.IsZero() || id.keys.CryptoType() != CryptoX25519 {
		return key, false
	}
	copy(key[:], id.keys.raw)
	return key, true
}

// RouterKeys are a router's identity and its private keys. All fields except Identity are
// secret.
type RouterKeys struct {
	Identity   RouterIdentity
	Encryption *ecdh.PrivateKey
	Signing    ed25519.PrivateKey
}

// GenerateRouterKeys makes a new identity with the key types of current routers.
func GenerateRouterKeys() (*RouterKeys, error) {
	encryption, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate router keys: %w", err)
	}
	var seed, padding [32]byte
	rand.Read(seed[:])
	rand.Read(padding[:])
	return NewRouterKeys(encryption, seed, padding)
}

// NewRouterKeys makes an identity from stored parts: the encryption key, the seed of the
// Ed25519 signing key, and the block of 32 random bytes that the padding repeats, as in all
// routers (proposal 161).
func NewRouterKeys(encryption *ecdh.PrivateKey, seed, padding [32]byte) (*RouterKeys, error) {
	signing := ed25519.NewKeyFromSeed(seed[:])
	raw := encryption.PublicKey().Bytes()
	for len(raw) < keysSize-ed25519.PublicKeySize {
		raw = append(raw, padding[:]...)
	}
	raw = append(raw, signing[ed25519.SeedSize:]...)
	raw = append(raw, certKey, 0, keyCertMinimum, 0, byte(SigEd25519), 0, byte(CryptoX25519))
	keys, _, err := ParseDestination(raw)
	if err != nil {
		return nil, fmt.Errorf("router keys: %w", err)
	}
	return &RouterKeys{Identity: RouterIdentity{keys}, Encryption: encryption, Signing: signing}, nil
}

// String returns the public hash.
func (k RouterKeys) String() string { return k.Identity.Hash().String() }

// GoString keeps the private keys out of %#v.
func (k RouterKeys) GoString() string { return "i2p.RouterKeys{" + k.String() + "}" }

// MarshalText keeps the private keys out of JSON and of structured logs.
func (k RouterKeys) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// MaxRouterInfo is the largest RouterInfo in bytes that i2pd accepts.
const MaxRouterInfo = 3072

// A RouterInfo is a router's entry in the netDB.
type RouterInfo struct {
	Identity RouterIdentity
	// Published orders the RouterInfos of a router. It has millisecond resolution.
	Published time.Time
	Addresses []RouterAddress
	Options   Mapping

	raw  []byte
	hash Hash // of Identity, set with raw
}

// A RouterAddress describes how to connect to a router by one transport.
type RouterAddress struct {
	// Cost orders the addresses: the lowest is tried first.
	Cost byte
	// Style names the transport: "NTCP2", "SSU2".
	Style   string
	Options Mapping
}

// SignRouterInfo returns info signed with the keys k. It sets Identity, and truncates Published to
// milliseconds.
func SignRouterInfo(info RouterInfo, k *RouterKeys) (*RouterInfo, error) {
	if len(info.Addresses) > 255 {
		return nil, fmt.Errorf("RouterInfo with %d addresses: %w", len(info.Addresses), ErrInvalid)
	}
	b := k.Identity.Bytes()
	b = binary.BigEndian.AppendUint64(b, uint64(info.Published.UnixMilli()))
	b = append(b, byte(len(info.Addresses)))
	for _, a := range info.Addresses {
		b = append(b, a.Cost, 0, 0, 0, 0, 0, 0, 0, 0) // the expiration is always 0
		if len(a.Style) > maxMappingString {
			return nil, fmt.Errorf("transport %.40q: at most 255 bytes: %w", a.Style, ErrInvalid)
		}
		b = append(append(b, byte(len(a.Style))), a.Style...)
		var err error
		if b, err = a.Options.AppendTo(b); err != nil {
			return nil, fmt.Errorf("RouterInfo: %w", err)
		}
	}
	b = append(b, 0) // an unused list of peers
	b, err := info.Options.AppendTo(b)
	if err != nil {
		return nil, fmt.Errorf("RouterInfo: %w", err)
	}
	b = append(b, ed25519.Sign(k.Signing, b)...)
	if len(b) > MaxRouterInfo {
		return nil, fmt.Errorf("RouterInfo of %d bytes, routers accept %d: %w", len(b), MaxRouterInfo, ErrInvalid)
	}
	return ParseRouterInfo(b)
}

// Hash returns the router's hash.
func (ri *RouterInfo) Hash() Hash {
	if ri.raw == nil {
		return ri.Identity.Hash()
	}
	return ri.hash
}

// Bytes returns the encoded RouterInfo with its signature. It must not be changed.
func (ri *RouterInfo) Bytes() []byte { return ri.raw }

// Verify returns nil if the router itself has signed ri, else ErrSignature.
func (ri *RouterInfo) Verify() error {
	key := ri.Identity.SigningKey()
	signed := len(ri.raw) - key.Type.SignatureSize()
	return key.Verify(ri.raw[:signed], ri.raw[signed:])
}

// ParseRouterInfo reads all of b. It checks the form; Verify checks the signature. It does not
// retain b.
func ParseRouterInfo(b []byte) (*RouterInfo, error) {
	ri := &RouterInfo{raw: slices.Clone(b)}
	if err := ri.parse(); err != nil {
		return nil, fmt.Errorf("parse RouterInfo: %w", err)
	}
	return ri, nil
}

func (ri *RouterInfo) parse() error {
	keys, n, err := ParseDestination(ri.raw)
	if err != nil {
		return err
	}
	ri.Identity = RouterIdentity{keys}
	ri.hash = keys.Hash()
	size := len(ri.raw) - keys.SigType().SignatureSize()
	if size < n+9 {
		return fmt.Errorf("%d bytes: %w", len(ri.raw), ErrTruncated)
	}
	rest := ri.raw[n:size]
	published := binary.BigEndian.Uint64(rest)
	if published > maxDate*1000 {
		return fmt.Errorf("published at %d ms: %w", published, ErrInvalid)
	}
	ri.Published = time.UnixMilli(int64(published))
	count := int(rest[8])
	rest = rest[9:]
	for range count {
		var a RouterAddress
		if a, rest, err = parseRouterAddress(rest); err != nil {
			return err
		}
		ri.Addresses = append(ri.Addresses, a)
	}
	if len(rest) < 1 || len(rest) < 1+HashSize*int(rest[0]) {
		return fmt.Errorf("peers: %w", ErrTruncated)
	}
	rest = rest[1+HashSize*int(rest[0]):]
	ri.Options, n, err = ParseMapping(rest)
	if err == nil && n != len(rest) {
		err = fmt.Errorf("%d bytes before the signature: %w", len(rest)-n, ErrInvalid)
	}
	return err
}

func parseRouterAddress(b []byte) (a RouterAddress, rest []byte, err error) {
	const fixed = 1 + 8 // cost, expiration
	if len(b) < fixed+1 || len(b) < fixed+1+int(b[fixed]) {
		return a, nil, fmt.Errorf("address: %w", ErrTruncated)
	}
	style := b[fixed+1:][:b[fixed]]
	a.Cost = b[0]
	a.Style = string(style)
	b = b[fixed+1+len(style):]
	options, n, err := ParseMapping(b)
	if err != nil {
		return a, nil, fmt.Errorf("%.20q address: %w", a.Style, err)
	}
	a.Options = options
	return a, b[n:], nil
}
