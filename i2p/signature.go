package i2p

import (
	"bytes"
	"crypto"
	"crypto/dsa" //lint:ignore SA1019 Destinations from before 2014 have DSA keys, which alone verify their signatures
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha1"
	"crypto/sha512"
	"encoding/binary"
	"fmt"
	"math/big"
	"time"

	"filippo.io/edwards25519"
)

// A Signer signs for a Destination, with its master key or a transient key. Keys is a Signer;
// others may keep their key elsewhere.
type Signer interface {
	// SigType returns the type of the signing key.
	SigType() SigType
	// Sign returns the signature of message, SigType().SignatureSize() bytes.
	Sign(message []byte) ([]byte, error)
}

// A SigningPublicKey verifies signatures.
type SigningPublicKey struct {
	Type SigType
	// Key has Type.PublicSize() bytes, as the specification encodes them.
	Key []byte
}

// Verify returns nil if k has signed message, ErrSignature if not, ErrUnsupported if k's type
// is not Known, and ErrInvalid if k or signature has the wrong size. It takes 40 µs with
// Ed25519 but 2.5 ms with P-521, so limit the number of calls for unknown peers.
func (k SigningPublicKey) Verify(message, signature []byte) error {
	verify, ok := verifiers[k.Type]
	if !ok {
		return k.Type.unsupported()
	}
	if len(k.Key) != k.Type.PublicSize() || len(signature) != k.Type.SignatureSize() {
		return fmt.Errorf("%v key of %d and signature of %d bytes: %w", k.Type, len(k.Key), len(signature), ErrInvalid)
	}
	if !verify(k.Key, message, signature) {
		return ErrSignature
	}
	return nil
}

// A signFunc signs a message with a private key that it holds.
type signFunc func(message []byte) ([]byte, error)

// signers maps each type to a function that returns a signFunc for a private key. The caller must
// have checked the key's size.
var signers = map[SigType]func(private []byte) (signFunc, error){
	SigDSASHA1:       dsaSigner,
	SigECDSAP256:     ecdsaSigner(elliptic.P256(), crypto.SHA256),
	SigECDSAP384:     ecdsaSigner(elliptic.P384(), crypto.SHA384),
	SigECDSAP521:     ecdsaSigner(elliptic.P521(), crypto.SHA512),
	SigRSA2048:       rsaSigner(crypto.SHA256),
	SigRSA3072:       rsaSigner(crypto.SHA384),
	SigRSA4096:       rsaSigner(crypto.SHA512),
	SigEd25519:       ed25519Signer,
	SigEd25519ph:     ed25519phSigner,
	SigRedDSAEd25519: redDSASigner,
}

// A preparedKey is a private key parsed for its algorithm. It also doubles the speed of Ed25519
// signing: crypto/ed25519 caches computations by the key's address, which stays the same here.
type preparedKey struct {
	kind    SigType
	private []byte
	sign    signFunc
}

func prepare(t SigType, private []byte) (*preparedKey, error) {
	signer, ok := signers[t]
	if !ok {
		return nil, t.unsupported()
	}
	if len(private) != t.PrivateSize() {
		return nil, fmt.Errorf("%v private key of %d bytes, want %d: %w", t, len(private), t.PrivateSize(), ErrInvalid)
	}
	private = bytes.Clone(private)
	sign, err := signer(private)
	if err != nil {
		return nil, err
	}
	return &preparedKey{t, private, sign}, nil
}

// isFor reports whether p was prepared from the given key.
func (p *preparedKey) isFor(t SigType, private []byte) bool {
	return p != nil && p.kind == t && bytes.Equal(p.private, private)
}

func ed25519Signer(seed []byte) (signFunc, error) {
	key := ed25519.NewKeyFromSeed(seed)
	return func(message []byte) ([]byte, error) { return ed25519.Sign(key, message), nil }, nil
}

func ed25519phSigner(seed []byte) (signFunc, error) {
	key := ed25519.NewKeyFromSeed(seed)
	return func(message []byte) ([]byte, error) {
		hash := sha512.Sum512(message)
		return ed25519.Sign(key, hash[:]), nil
	}, nil
}

func ecdsaSigner(curve elliptic.Curve, hash crypto.Hash) func(private []byte) (signFunc, error) {
	return func(private []byte) (signFunc, error) {
		key, err := ecdsa.ParseRawPrivateKey(curve, private)
		if err != nil {
			return nil, errOutOfRange
		}
		return func(message []byte) ([]byte, error) {
			r, s, err := ecdsa.Sign(rand.Reader, key, digest(hash, message))
			return joinHalves(r, s, 2*len(private), err)
		}, nil
	}
}

// rsaSigner accepts keys that consist of the modulus and the private exponent. Without the primes,
// signing takes four times as long.
func rsaSigner(hash crypto.Hash) func(private []byte) (signFunc, error) {
	return func(private []byte) (signFunc, error) {
		n, d := splitHalves(private)
		key := &rsa.PrivateKey{PublicKey: rsa.PublicKey{N: n, E: rsaExponent}, D: d}
		sign := func(message []byte) ([]byte, error) {
			return rsa.SignPKCS1v15(nil, key, hash, digest(hash, message))
		}
		signature, err := sign(nil)
		if err != nil || rsa.VerifyPKCS1v15(&key.PublicKey, hash, digest(hash, nil), signature) != nil {
			return nil, fmt.Errorf("private exponent does not match the RSA key: %w", ErrInvalid)
		}
		return sign, nil
	}
}

func dsaSigner(private []byte) (signFunc, error) {
	x := new(big.Int).SetBytes(private)
	if x.Sign() == 0 || x.Cmp(dsaParameters.Q) >= 0 {
		return nil, errOutOfRange
	}
	key := &dsa.PrivateKey{PublicKey: dsa.PublicKey{Parameters: dsaParameters}, X: x}
	return func(message []byte) ([]byte, error) {
		hash := sha1.Sum(message)
		r, s, err := dsa.Sign(rand.Reader, key, hash[:])
		return joinHalves(r, s, SigDSASHA1.SignatureSize(), err)
	}, nil
}

// joinHalves encodes r and s as the two halves of size bytes. It is the inverse of splitHalves. If
// err is not nil, it returns err.
func joinHalves(r, s *big.Int, size int, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	signature := make([]byte, size)
	r.FillBytes(signature[:size/2])
	s.FillBytes(signature[size/2:])
	return signature, nil
}

// verifiers maps each type to its verification function. The caller must have checked the sizes.
//
// RedDSA derives its nonce differently from Ed25519 but verifies by the same equation, as it does
// in i2pd ("Encrypted LeaseSet", Sign/Verify Calculations). No implementation uses the length
// prefix and the tag of the "Red25519" document.
//
// Ed25519ph follows Java I2P, not RFC 8032: it is plain Ed25519 over the message's SHA-512. Only
// update files use such signatures; Destinations do not.
var verifiers = map[SigType]func(key, message, signature []byte) bool{
	SigDSASHA1:       verifyDSA,
	SigECDSAP256:     ecdsaVerifier(elliptic.P256(), crypto.SHA256),
	SigECDSAP384:     ecdsaVerifier(elliptic.P384(), crypto.SHA384),
	SigECDSAP521:     ecdsaVerifier(elliptic.P521(), crypto.SHA512),
	SigRSA2048:       rsaVerifier(crypto.SHA256),
	SigRSA3072:       rsaVerifier(crypto.SHA384),
	SigRSA4096:       rsaVerifier(crypto.SHA512),
	SigEd25519:       verifyEd25519,
	SigEd25519ph:     verifyEd25519ph,
	SigRedDSAEd25519: verifyEd25519,
}

func verifyEd25519(key, message, signature []byte) bool {
	return ed25519.Verify(key, message, signature)
}

func verifyEd25519ph(key, message, signature []byte) bool {
	hash := sha512.Sum512(message)
	return ed25519.Verify(key, hash[:], signature)
}

// ecdsaVerifier checks signatures r|s by keys x|y, each half padded to its
// full width ("SigningPublicKey", "Signature").
func ecdsaVerifier(curve elliptic.Curve, hash crypto.Hash) func(key, message, signature []byte) bool {
	return func(key, message, signature []byte) bool {
		public, err := ecdsa.ParseUncompressedPublicKey(curve, append([]byte{4}, key...))
		if err != nil {
			return false
		}
		r, s := splitHalves(signature)
		return ecdsa.Verify(public, digest(hash, message), r, s)
	}
}

// rsaVerifier checks PKCS #1 v1.5 signatures; a key is its modulus, the
// exponent is always 65537 ("Cryptography", RSA).
func rsaVerifier(hash crypto.Hash) func(key, message, signature []byte) bool {
	return func(key, message, signature []byte) bool {
		public := &rsa.PublicKey{N: new(big.Int).SetBytes(key), E: rsaExponent}
		return rsa.VerifyPKCS1v15(public, hash, digest(hash, message), signature) == nil
	}
}

func verifyDSA(key, message, signature []byte) bool {
	public := &dsa.PublicKey{Parameters: dsaParameters, Y: new(big.Int).SetBytes(key)}
	hash := sha1.Sum(message)
	r, s := splitHalves(signature)
	return dsa.Verify(public, hash[:], r, s)
}

func digest(hash crypto.Hash, message []byte) []byte {
	h := hash.New()
	h.Write(message)
	return h.Sum(nil)
}

// splitHalves reads the two numbers of a signature.
func splitHalves(signature []byte) (r, s *big.Int) {
	half := len(signature) / 2
	return new(big.Int).SetBytes(signature[:half]), new(big.Int).SetBytes(signature[half:])
}

// derivePublic returns the public key for a private key. For RSA, that is the first half of the
// private key.
func derivePublic(t SigType, private []byte) ([]byte, error) {
	switch t {
	case SigDSASHA1:
		y := new(big.Int).Exp(dsaParameters.G, new(big.Int).SetBytes(private), dsaParameters.P)
		return y.FillBytes(make([]byte, t.PublicSize())), nil
	case SigECDSAP256:
		return deriveECDSA(elliptic.P256(), private)
	case SigECDSAP384:
		return deriveECDSA(elliptic.P384(), private)
	case SigECDSAP521:
		return deriveECDSA(elliptic.P521(), private)
	case SigEd25519, SigEd25519ph:
		return ed25519.NewKeyFromSeed(private)[ed25519.SeedSize:], nil
	case SigRSA2048, SigRSA3072, SigRSA4096:
		return private[:t.PublicSize()], nil
	case SigRedDSAEd25519:
		return redDSAPublic(private), nil
	}
	return nil, t.unsupported()
}

func deriveECDSA(curve elliptic.Curve, private []byte) ([]byte, error) {
	key, err := ecdsa.ParseRawPrivateKey(curve, private)
	if err != nil {
		return nil, errOutOfRange
	}
	point, err := key.PublicKey.Bytes()
	if err != nil {
		return nil, err
	}
	return point[1:], nil
}

var errOutOfRange = fmt.Errorf("private signing key is out of range: %w", ErrInvalid)

// rsaExponent is the public exponent of all RSA keys in I2P.
const rsaExponent = 65537

// dsaParameters are I2P's fixed parameters ("Cryptography", DSA).
var dsaParameters = dsa.Parameters{
	P: hexNumber("9c05b2aa960d9b97b8931963c9cc9e8c3026e9b8ed92fad0a69cc886d5bf8015" +
		"fcadae31a0ad18fab3f01b00a358de237655c4964afaa2b337e96ad316b9fb1c" +
		"c564b5aec5b69a9ff6c3e4548707fef8503d91dd8602e867e6d35d2235c1869c" +
		"e2479c3b9d5401de04e0727fb33d6511285d4cf29538d9e3b6051f5b22cc1c93"),
	Q: hexNumber("a5dfc28fef4ca1e286744cd8eed9d29d684046b7"),
	G: hexNumber("0c1f4d27d40093b429e962d7223824e0bbc47e7c832a39236fc683af84889581" +
		"075ff9082ed32353d4374d7301cda1d23c431f4698599dda02451824ff369752" +
		"593647cc3ddc197de985e43d136cdcfc6bd5409cd2f450821142a5e6f8eb1c3a" +
		"b5d0484b8129fcf17bce4f7f33321c3cb3dbb14a905e7b2b3e93be4708cbcc82"),
}

func hexNumber(s string) *big.Int {
	n, ok := new(big.Int).SetString(s, 16)
	if !ok {
		panic("i2p: bad constant")
	}
	return n
}

// RedDSA on Ed25519, as in I2P ("Encrypted LeaseSet", Red25519): the private key is a scalar
// instead of a seed, and the nonce includes 80 random bytes, so that two signatures of one
// message differ. Scalars are little-endian.

const redDSARandom = 80

// redDSAScalar returns the private key, reduced: other programs may store it unreduced.
func redDSAScalar(private []byte) *edwards25519.Scalar {
	var wide [64]byte
	copy(wide[:], private)
	s, err := edwards25519.NewScalar().SetUniformBytes(wide[:])
	if err != nil {
		panic(err) // unreachable: the input has 64 bytes
	}
	return s
}

func redDSAPublic(private []byte) []byte {
	return new(edwards25519.Point).ScalarBaseMult(redDSAScalar(private)).Bytes()
}

func redDSASigner(private []byte) (signFunc, error) {
	a, public := redDSAScalar(private), redDSAPublic(private)
	if a.Equal(edwards25519.NewScalar()) == 1 {
		return nil, errOutOfRange
	}
	return func(message []byte) ([]byte, error) {
		var random [redDSARandom]byte
		rand.Read(random[:])
		r := hashToScalar(random[:], public, message)
		commitment := new(edwards25519.Point).ScalarBaseMult(r).Bytes()
		challenge := hashToScalar(commitment, public, message)
		s := edwards25519.NewScalar().MultiplyAdd(challenge, a, r)
		return append(commitment, s.Bytes()...), nil
	}, nil
}

func hashToScalar(parts ...[]byte) *edwards25519.Scalar {
	h := sha512.New()
	for _, part := range parts {
		h.Write(part)
	}
	s, err := edwards25519.NewScalar().SetUniformBytes(h.Sum(nil))
	if err != nil {
		panic(err) // unreachable: a SHA-512 hash has 64 bytes
	}
	return s
}

// newRedDSA returns a new private key.
func newRedDSA() []byte {
	var wide [64]byte
	rand.Read(wide[:])
	s, err := edwards25519.NewScalar().SetUniformBytes(wide[:])
	if err != nil {
		panic(err) // unreachable: the input has 64 bytes
	}
	return s.Bytes()
}

// An OfflineSignature lets a transient key sign for a Destination until Expires ("Offline
// Signature").
type OfflineSignature struct {
	Expires   time.Time
	Key       SigningPublicKey
	Signature []byte
}

// SignOffline returns an offline signature that authorises key until expires, truncated to whole
// seconds. The signer must hold the Destination's master key.
func SignOffline(signer Signer, key SigningPublicKey, expires time.Time) (*OfflineSignature, error) {
	o := &OfflineSignature{Expires: expires.Truncate(time.Second), Key: key}
	if err := o.checkSigned(); err != nil {
		return nil, fmt.Errorf("%w: %w", err, ErrInvalid)
	}
	signature, err := signer.Sign(o.appendSigned(nil))
	if err != nil {
		return nil, fmt.Errorf("offline signature: %w", err)
	}
	o.Signature = signature
	return o, nil
}

// check returns an error if o, signed by a key of type by, cannot be encoded.
func (o *OfflineSignature) check(by SigType) error {
	if len(o.Signature) != by.SignatureSize() {
		return fmt.Errorf("offline signature: %v signature of %d bytes, want %d", by, len(o.Signature), by.SignatureSize())
	}
	return o.checkSigned()
}

func (o *OfflineSignature) checkSigned() error {
	if !o.Key.Type.Known() || len(o.Key.Key) != o.Key.Type.PublicSize() {
		return fmt.Errorf("offline signature: %v key of %d bytes", o.Key.Type, len(o.Key.Key))
	}
	if !fitsDate(o.Expires) {
		return fmt.Errorf("offline signature: expires at %v, want a time from 1970 to 2106", o.Expires)
	}
	return nil
}

// appendSigned appends the signed bytes: the expiry (4 bytes), the key type (2 bytes) and the key.
func (o *OfflineSignature) appendSigned(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(o.Expires.Unix()))
	b = binary.BigEndian.AppendUint16(b, uint16(o.Key.Type))
	return append(b, o.Key.Key...)
}

// AppendTo appends the encoded block.
func (o *OfflineSignature) AppendTo(b []byte) []byte {
	return append(o.appendSigned(b), o.Signature...)
}

// Verify returns nil if dest has signed o. It does not check the date.
func (o *OfflineSignature) Verify(dest Destination) error {
	if err := dest.SigningKey().Verify(o.appendSigned(nil), o.Signature); err != nil {
		return fmt.Errorf("offline signature: %w", err)
	}
	return nil
}

// ParseOfflineSignature reads the block at the start of b, signed by a key of type by, and
// returns it with its size.
func ParseOfflineSignature(b []byte, by SigType) (*OfflineSignature, int, error) {
	if len(b) < 6 {
		return nil, 0, fmt.Errorf("offline signature: %w", ErrTruncated)
	}
	sig := SigType(binary.BigEndian.Uint16(b[4:]))
	if !sig.Known() {
		return nil, 0, fmt.Errorf("offline signature: %w", sig.unsupported())
	}
	keyEnd := 6 + sig.PublicSize()
	size := keyEnd + by.SignatureSize()
	if len(b) < size {
		return nil, 0, fmt.Errorf("offline signature of %d bytes, want %d: %w", len(b), size, ErrTruncated)
	}
	return &OfflineSignature{
		Expires:   time.Unix(int64(binary.BigEndian.Uint32(b)), 0),
		Key:       SigningPublicKey{Type: sig, Key: bytes.Clone(b[6:keyEnd])},
		Signature: bytes.Clone(b[keyEnd:size]),
	}, size, nil
}
