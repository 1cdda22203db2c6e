package i2p

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
)

// Errors returned by this package. The parsers wrap all of them except ErrNotFound.
var (
	// ErrTruncated means that the input is too short.
	ErrTruncated = errors.New("input ends too early")
	// ErrInvalid means that the input is complete but malformed.
	ErrInvalid = errors.New("invalid")
	// ErrUnsupported means that the input has a type that this package does not handle.
	ErrUnsupported = errors.New("unsupported")
	// ErrNotFound means that the netDB has no such entry.
	ErrNotFound = errors.New("not in the netDB")
	// ErrSignature means that a signature does not verify.
	ErrSignature = errors.New("signature does not verify")
)

// HashSize is the size of a Hash in bytes.
const HashSize = sha256.Size

// A Hash is the SHA-256 of a Destination or of a router's identity, which is its key in the
// netDB.
type Hash [HashSize]byte

// Base64 is I2P's alphabet: "-" and "~" instead of "+" and "/".
var Base64 = base64.NewEncoding("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-~")

// decodeBase64 decodes I2P's base64, with or without trailing "=" padding.
func decodeBase64(s string) ([]byte, error) {
	return Base64.WithPadding(base64.NoPadding).DecodeString(strings.TrimRight(s, "="))
}

var base32Lower = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// base32Suffix is the suffix of every b32 address.
const base32Suffix = ".b32.i2p"

// Base32 returns the b32 address of h: 52 characters and ".b32.i2p".
func (h Hash) Base32() string {
	return base32Lower.EncodeToString(h[:]) + base32Suffix
}

// String returns the first characters of h in I2P's base64, enough to distinguish hashes in a log.
func (h Hash) String() string { return Base64.EncodeToString(h[:])[:6] }

// HostName normalises a host name or b32 address to the form that routers use. It converts the name
// to lower case and removes a ".alt" after ".i2p", a suffix that keeps names out of the DNS (RFC
// 9476).
func HostName(name string) string {
	name = strings.ToLower(name)
	if strings.HasSuffix(name, ".i2p.alt") {
		name = strings.TrimSuffix(name, ".alt")
	}
	return name
}

// ParseBase32 reads a b32 address of 52 characters, with or without its ".b32.i2p". For the
// longer addresses of encrypted LeaseSets (b33) it returns ErrUnsupported.
func ParseBase32(s string) (Hash, error) {
	var h Hash
	name := strings.TrimSuffix(HostName(s), base32Suffix)
	if len(name) >= 56 {
		return h, fmt.Errorf("b32 address %.60q refers to an encrypted LeaseSet: %w", s, ErrUnsupported)
	}
	b, err := base32Lower.DecodeString(name)
	if err != nil || len(b) != HashSize {
		return h, fmt.Errorf("b32 address %.60q: want 52 characters a-z2-7: %w", s, ErrInvalid)
	}
	return Hash(b), nil
}

// SigType is the type of a signing key ("Key Certificates", signing key types).
type SigType uint16

// The signing key types of the specification.
const (
	SigDSASHA1       SigType = 0
	SigECDSAP256     SigType = 1
	SigECDSAP384     SigType = 2
	SigECDSAP521     SigType = 3
	SigRSA2048       SigType = 4
	SigRSA3072       SigType = 5
	SigRSA4096       SigType = 6
	SigEd25519       SigType = 7
	SigEd25519ph     SigType = 8
	SigRedDSAEd25519 SigType = 11
)

type sigInfo struct {
	// name is from the specification; code is the routers' name in settings and SAM.
	name, code                string
	public, private, signSize int
}

var sigInfos = map[SigType]sigInfo{
	SigDSASHA1:       {"DSA-SHA1", "DSA_SHA1", 128, 20, 40},
	SigECDSAP256:     {"ECDSA-SHA256-P256", "ECDSA_SHA256_P256", 64, 32, 64},
	SigECDSAP384:     {"ECDSA-SHA384-P384", "ECDSA_SHA384_P384", 96, 48, 96},
	SigECDSAP521:     {"ECDSA-SHA512-P521", "ECDSA_SHA512_P521", 132, 66, 132},
	SigRSA2048:       {"RSA-SHA256-2048", "RSA_SHA256_2048", 256, 512, 256},
	SigRSA3072:       {"RSA-SHA384-3072", "RSA_SHA384_3072", 384, 768, 384},
	SigRSA4096:       {"RSA-SHA512-4096", "RSA_SHA512_4096", 512, 1024, 512},
	SigEd25519:       {"Ed25519", "EdDSA_SHA512_Ed25519", 32, 32, 64},
	SigEd25519ph:     {"Ed25519ph", "EdDSA_SHA512_Ed25519ph", 32, 32, 64},
	SigRedDSAEd25519: {"RedDSA-Ed25519", "RedDSA_SHA512_Ed25519", 32, 32, 64},
}

// sigAliases maps the short names that ParseSigType accepts to their types.
var sigAliases = map[string]SigType{
	"DSA": SigDSASHA1, "ED25519": SigEd25519, "ED25519PH": SigEd25519ph, "REDDSA": SigRedDSAEd25519,
}

// ParseSigType reads a SIGNATURE_TYPE of SAM, or a router's i2cp.destination.sigType: a number
// such as "7", or a name such as "EdDSA_SHA512_Ed25519" or "Ed25519", in upper or lower case.
// For types that are not Known it returns ErrUnsupported.
func ParseSigType(s string) (SigType, error) {
	if n, err := strconv.ParseUint(s, 10, 16); err == nil {
		if t := SigType(n); t.Known() {
			return t, nil
		}
		return 0, SigType(n).unsupported()
	}
	for t, info := range sigInfos {
		if strings.EqualFold(s, info.code) {
			return t, nil
		}
	}
	if t, ok := sigAliases[strings.ToUpper(s)]; ok {
		return t, nil
	}
	return 0, fmt.Errorf("signature type %.40q: %w", s, ErrUnsupported)
}

// Code returns the name of t that ParseSigType reads, as routers spell it, or the number if t
// is not Known.
func (t SigType) Code() string {
	if info, ok := sigInfos[t]; ok {
		return info.code
	}
	return strconv.Itoa(int(t))
}

// Known reports whether t is one of the types above.
func (t SigType) Known() bool { _, ok := sigInfos[t]; return ok }

// unsupported returns the error for a type that is not Known, such as 9 and 10 for GOST and 12
// to 20 for ML-DSA, which only proposals use.
func (t SigType) unsupported() error {
	return fmt.Errorf("signature type %d: %w", t, ErrUnsupported)
}

// PublicSize returns the size of a public key in bytes, 0 if t is not Known.
func (t SigType) PublicSize() int { return sigInfos[t].public }

// PrivateSize returns the size of a private key in bytes, 0 if t is not Known.
func (t SigType) PrivateSize() int { return sigInfos[t].private }

// SignatureSize returns the size of a signature in bytes, 0 if t is not Known.
func (t SigType) SignatureSize() int { return sigInfos[t].signSize }

// String returns the specification's name of t.
func (t SigType) String() string {
	if info, ok := sigInfos[t]; ok {
		return info.name
	}
	return fmt.Sprintf("signature type %d", uint16(t))
}

// CryptoType is the type of an encryption key ("Key Certificates", crypto key types).
type CryptoType uint16

// The encryption key types of Destinations and LeaseSets.
const (
	CryptoElGamal CryptoType = 0
	CryptoP256    CryptoType = 1
	CryptoP384    CryptoType = 2
	CryptoP521    CryptoType = 3
	CryptoX25519  CryptoType = 4
	// ML-KEM combined with X25519. A LeaseSet contains only the X25519 key.
	CryptoMLKEM512  CryptoType = 5
	CryptoMLKEM768  CryptoType = 6
	CryptoMLKEM1024 CryptoType = 7
)

var cryptoSizes = map[CryptoType][2]int{
	CryptoElGamal: {256, 256},
	CryptoP256:    {64, 32},
	CryptoP384:    {96, 48},
	CryptoP521:    {132, 66},
	CryptoX25519:  {32, 32},
}

// PublicSize returns the size of a public key in bytes, 0 if t is unknown.
func (t CryptoType) PublicSize() int { return cryptoSizes[t][0] }

// PrivateSize returns the size of a private key in bytes, 0 if t is unknown.
func (t CryptoType) PrivateSize() int { return cryptoSizes[t][1] }

// Sizes of the fixed part of a Destination ("KeysAndCert"): an encryption key
// aligned to its start, a signing key aligned to its end, padding between.
const (
	keysSize       = 384
	signingField   = 128
	certHeaderSize = 3
	keyCertMinimum = 4
	maxCertSize    = 1024
)

// Certificate types ("Certificate").
const (
	certNull = 0
	certKey  = 5
)

// A Destination is a public address in I2P: keys and a certificate. It is immutable and comparable.
// The zero value is not a valid Destination (see IsZero).
type Destination struct {
	raw    string
	sig    SigType
	crypto CryptoType
}

// IsZero reports whether d is the zero value.
func (d Destination) IsZero() bool { return d.raw == "" }

// Bytes returns a copy of the encoded Destination.
func (d Destination) Bytes() []byte { return []byte(d.raw) }

// AppendTo appends the encoded Destination to b.
func (d Destination) AppendTo(b []byte) []byte { return append(b, d.raw...) }

// Size returns the encoded size in bytes: 387 or more.
func (d Destination) Size() int { return len(d.raw) }

// Hash returns the Destination's hash, its key in the netDB.
func (d Destination) Hash() Hash { return sha256.Sum256([]byte(d.raw)) }

// Base64 returns the Destination in I2P's base64.
func (d Destination) Base64() string { return Base64.EncodeToString([]byte(d.raw)) }

// Base32 returns the Destination's b32 address.
func (d Destination) Base32() string { return d.Hash().Base32() }

// String returns the short form of the Destination's hash, for logs at debug level.
func (d Destination) String() string { return d.Hash().String() }

// SigType returns the type of the Destination's signing key.
func (d Destination) SigType() SigType { return d.sig }

// CryptoType returns the type of the Destination's encryption key. It is unused today: peers
// encrypt to the keys in LeaseSets.
func (d Destination) CryptoType() CryptoType { return d.crypto }

// SigningKey returns the Destination's public signing key.
func (d Destination) SigningKey() SigningPublicKey {
	size := d.sig.PublicSize()
	inField := min(size, signingField)
	key := make([]byte, 0, size)
	key = append(key, d.raw[keysSize-inField:keysSize]...)
	if excess := size - inField; excess > 0 {
		start := keysSize + certHeaderSize + keyCertMinimum
		key = append(key, d.raw[start:start+excess]...)
	}
	return SigningPublicKey{Type: d.sig, Key: key}
}

// ParseDestination reads the Destination at the start of b and returns it with its size. For
// certificates other than Null and Key it returns ErrUnsupported.
func ParseDestination(b []byte) (Destination, int, error) {
	if len(b) < keysSize+certHeaderSize {
		return Destination{}, 0, fmt.Errorf("destination of %d bytes: %w", len(b), ErrTruncated)
	}
	certSize := int(binary.BigEndian.Uint16(b[keysSize+1:]))
	if certSize > maxCertSize {
		return Destination{}, 0, fmt.Errorf("destination with a certificate of %d bytes: %w", certSize, ErrInvalid)
	}
	size := keysSize + certHeaderSize + certSize
	if len(b) < size {
		return Destination{}, 0, fmt.Errorf("destination of %d bytes, want %d: %w", len(b), size, ErrTruncated)
	}
	sig, crypto, err := parseCertificate(b[keysSize], b[keysSize+certHeaderSize:size])
	if err != nil {
		return Destination{}, 0, fmt.Errorf("destination: %w", err)
	}
	return Destination{raw: string(b[:size]), sig: sig, crypto: crypto}, size, nil
}

// parseCertificate returns the key types in a certificate ("Certificate", "Key Certificates").
func parseCertificate(kind byte, payload []byte) (SigType, CryptoType, error) {
	switch kind {
	case certNull:
		if len(payload) != 0 {
			return 0, 0, fmt.Errorf("null certificate of %d bytes: %w", len(payload), ErrInvalid)
		}
		return SigDSASHA1, CryptoElGamal, nil
	case certKey:
		return parseKeyCertificate(payload)
	}
	return 0, 0, fmt.Errorf("certificate type %d: %w", kind, ErrUnsupported)
}

func parseKeyCertificate(payload []byte) (SigType, CryptoType, error) {
	if len(payload) < keyCertMinimum {
		return 0, 0, fmt.Errorf("key certificate of %d bytes: %w", len(payload), ErrTruncated)
	}
	sig := SigType(binary.BigEndian.Uint16(payload))
	crypto := CryptoType(binary.BigEndian.Uint16(payload[2:]))
	if !sig.Known() {
		return 0, 0, sig.unsupported()
	}
	want := keyCertMinimum + max(0, sig.PublicSize()-signingField)
	if len(payload) < want {
		return 0, 0, fmt.Errorf("key certificate of %d bytes, want %d: %w", len(payload), want, ErrTruncated)
	}
	return sig, crypto, nil
}

// ParseDestinationBase64 reads a Destination in I2P's base64, padded or not,
// with nothing after it.
func ParseDestinationBase64(s string) (Destination, error) {
	b, err := decodeBase64(s)
	if err != nil {
		return Destination{}, fmt.Errorf("destination is not I2P base64: %w", ErrInvalid)
	}
	d, n, err := ParseDestination(b)
	if err == nil && n != len(b) {
		err = fmt.Errorf("destination with %d bytes after it: %w", len(b)-n, ErrInvalid)
	}
	return d, err
}

// Network is the result of Addr.Network.
const Network = "i2p"

// An Addr is a port of a Destination, the address of streams and datagrams. It is immutable,
// and can be compared by its String.
type Addr struct {
	// Destination is zero if only the Hash is known, for example from a b32 address.
	Destination Destination
	// Hash is the Destination's hash, or zero if it is unknown.
	Hash Hash
	// Port is the I2P port; 0 is unspecified.
	Port uint16
}

// NewAddr returns the address of a port of dest.
func NewAddr(dest Destination, port uint16) *Addr {
	return &Addr{Destination: dest, Hash: dest.Hash(), Port: port}
}

// ParseAddr parses "b32:port", the format of Addr.String. If ":port" is omitted, the port is 0.
func ParseAddr(s string) (*Addr, error) {
	name, portText, err := net.SplitHostPort(s)
	if err != nil {
		name, portText = s, "0"
	}
	hash, err := ParseBase32(name)
	if err != nil {
		return nil, fmt.Errorf("I2P address: %w", err)
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return nil, fmt.Errorf("I2P address: port %.10q, want 0 to 65535: %w", portText, ErrInvalid)
	}
	return &Addr{Hash: hash, Port: uint16(port)}, nil
}

// Network returns "i2p".
func (a *Addr) Network() string { return Network }

// String returns "b32:port", or "unknown:port" without a Hash.
func (a *Addr) String() string {
	host := "unknown"
	if a.Hash != (Hash{}) {
		host = a.Hash.Base32()
	}
	return host + ":" + strconv.Itoa(int(a.Port))
}

var _ net.Addr = (*Addr)(nil)
