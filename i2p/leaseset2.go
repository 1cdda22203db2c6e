package i2p

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
	"unicode/utf16"
)

// Limits of a LeaseSet2 ("LeaseSet2").
const (
	MaxLeases         = 16
	MaxEncryptionKeys = 8
	// MaxLeaseSetLife is the longest time from Published to Expires. The format has room for
	// 65,535 s, but routers accept 11 minutes.
	MaxLeaseSetLife = 660 * time.Second
)

// Flags of a LeaseSet2.
const (
	FlagOffline     uint16 = 1 << 0
	FlagUnpublished uint16 = 1 << 1
	FlagBlinded     uint16 = 1 << 2
)

// An EncryptionKey is a public key that peers encrypt to.
type EncryptionKey struct {
	Type CryptoType
	Key  []byte
}

// A LeaseSet2 lists the tunnels through which a Destination can be reached, their expiry, and the
// keys that peers encrypt to. Times have a resolution of one second.
type LeaseSet2 struct {
	Destination Destination
	// Published orders the LeaseSets of a Destination: the newest is valid.
	Published time.Time
	// Expires is at most MaxLeaseSetLife after Published.
	Expires time.Time
	// Flags holds the flags. FlagOffline is derived from Offline when encoding.
	Flags   uint16
	Offline *OfflineSignature
	Options Mapping
	// Keys are in order of preference, 1 to MaxEncryptionKeys of them.
	Keys []EncryptionKey
	// Leases has at most MaxLeases entries.
	Leases []Lease
	// Signature is set by Sign and ParseLeaseSet2.
	Signature []byte

	// original is set by ParseLeaseSet2 if the output of AppendBody differs from the bytes that
	// were signed, for example if the options were not sorted.
	original *originalBody
}

// check returns an error if ls cannot be encoded.
func (ls *LeaseSet2) check() error {
	lifetime := ls.Expires.Unix() - ls.Published.Unix()
	switch {
	case ls.Destination.IsZero():
		return errors.New("no Destination")
	case !fitsDate(ls.Published):
		return fmt.Errorf("published at %v, want a time from 1970 to 2106", ls.Published)
	case lifetime < 0 || lifetime > 0xffff:
		return fmt.Errorf("expires %d s after it was published, want 0 to 65535", lifetime)
	case len(ls.Keys) < 1 || len(ls.Keys) > MaxEncryptionKeys:
		return fmt.Errorf("%d encryption keys, want 1 to %d", len(ls.Keys), MaxEncryptionKeys)
	case len(ls.Leases) > MaxLeases:
		return fmt.Errorf("%d leases, want at most %d", len(ls.Leases), MaxLeases)
	}
	return ls.checkParts()
}

func (ls *LeaseSet2) checkParts() error {
	for _, key := range ls.Keys {
		if err := key.check(); err != nil {
			return err
		}
	}
	for _, lease := range ls.Leases {
		if !fitsDate(lease.End) {
			return fmt.Errorf("lease expires at %v, want a time from 1970 to 2106", lease.End)
		}
	}
	if ls.Offline != nil {
		return ls.Offline.check(ls.Destination.SigType())
	}
	return nil
}

// check returns an error if k cannot be encoded: a key of a known type must have that type's
// size.
func (k EncryptionKey) check() error {
	if want := k.Type.PublicSize(); want != 0 && len(k.Key) != want {
		return fmt.Errorf("encryption key of type %d has %d bytes, want %d", k.Type, len(k.Key), want)
	}
	if len(k.Key) > 0xffff {
		return fmt.Errorf("encryption key of %d bytes, want at most 65535", len(k.Key))
	}
	return nil
}

// AppendBody appends the encoded LeaseSet without its signature.
func (ls *LeaseSet2) AppendBody(b []byte) ([]byte, error) {
	if err := ls.check(); err != nil {
		return nil, fmt.Errorf("encode LeaseSet2: %w: %w", err, ErrInvalid)
	}
	flags := ls.Flags &^ FlagOffline
	if ls.Offline != nil {
		flags |= FlagOffline
	}
	b = ls.Destination.AppendTo(b)
	b = binary.BigEndian.AppendUint32(b, uint32(ls.Published.Unix()))
	b = binary.BigEndian.AppendUint16(b, uint16(ls.Expires.Unix()-ls.Published.Unix()))
	b = binary.BigEndian.AppendUint16(b, flags)
	if ls.Offline != nil {
		b = ls.Offline.AppendTo(b)
	}
	b, err := ls.Options.AppendTo(b)
	if err != nil {
		return nil, fmt.Errorf("encode LeaseSet2: %w", err)
	}
	b = ls.appendKeys(b)
	b = append(b, byte(len(ls.Leases)))
	for _, lease := range ls.Leases {
		b = lease.AppendLease2(b)
	}
	return b, nil
}

func (ls *LeaseSet2) appendKeys(b []byte) []byte {
	b = append(b, byte(len(ls.Keys)))
	for _, key := range ls.Keys {
		b = binary.BigEndian.AppendUint16(b, uint16(key.Type))
		b = binary.BigEndian.AppendUint16(b, uint16(len(key.Key)))
		b = append(b, key.Key...)
	}
	return b
}

// ParseLeaseSet2 reads the LeaseSet2 at the start of b (without the netDB's type byte) and returns
// it with its size. It checks the form; Verify checks the signature. It does not retain b.
func ParseLeaseSet2(b []byte) (*LeaseSet2, int, error) {
	p := leaseSetParser{rest: b}
	ls := &LeaseSet2{}
	for _, step := range []func(*LeaseSet2) error{p.header, p.options, p.keys, p.leases, p.signature} {
		if err := step(ls); err != nil {
			return nil, 0, fmt.Errorf("parse LeaseSet2: %w", err)
		}
	}
	size := len(b) - len(p.rest)
	if err := ls.keepOriginal(b[:size-len(ls.Signature)]); err != nil {
		return nil, 0, err
	}
	return ls, size, nil
}

// keepOriginal saves body if re-encoding ls produces different bytes.
func (ls *LeaseSet2) keepOriginal(body []byte) error {
	encoded, err := ls.signedBytes()
	if err != nil {
		return err
	}
	if !bytes.Equal(encoded[1:], body) {
		received := append([]byte{StoreLeaseSet2}, body...)
		ls.original = &originalBody{received: received, encoded: encoded}
	}
	return nil
}

// A leaseSetParser reads the parts of a LeaseSet2 one after another.
type leaseSetParser struct{ rest []byte }

func (p *leaseSetParser) next(n int) ([]byte, error) {
	if len(p.rest) < n {
		return nil, fmt.Errorf("%d bytes left, want %d: %w", len(p.rest), n, ErrTruncated)
	}
	taken := p.rest[:n]
	p.rest = p.rest[n:]
	return taken, nil
}

func (p *leaseSetParser) header(ls *LeaseSet2) error {
	dest, n, err := ParseDestination(p.rest)
	if err != nil {
		return err
	}
	p.rest = p.rest[n:]
	b, err := p.next(8)
	if err != nil {
		return err
	}
	ls.Destination = dest
	ls.Published = time.Unix(int64(binary.BigEndian.Uint32(b)), 0)
	ls.Expires = ls.Published.Add(time.Duration(binary.BigEndian.Uint16(b[4:])) * time.Second)
	ls.Flags = binary.BigEndian.Uint16(b[6:])
	if ls.Flags&FlagOffline == 0 {
		return nil
	}
	ls.Offline, n, err = ParseOfflineSignature(p.rest, dest.SigType())
	if err == nil {
		p.rest = p.rest[n:]
	}
	return err
}

func (p *leaseSetParser) options(ls *LeaseSet2) error {
	m, n, err := ParseMapping(p.rest)
	if err != nil {
		return err
	}
	ls.Options = m
	p.rest = p.rest[n:]
	return nil
}

func (p *leaseSetParser) keys(ls *LeaseSet2) error {
	count, err := p.count(1, MaxEncryptionKeys, "encryption keys")
	for i := 0; i < count && err == nil; i++ {
		err = p.key(ls)
	}
	return err
}

func (p *leaseSetParser) key(ls *LeaseSet2) error {
	b, err := p.next(4)
	if err != nil {
		return err
	}
	key, err := p.next(int(binary.BigEndian.Uint16(b[2:])))
	if err != nil {
		return err
	}
	kind := CryptoType(binary.BigEndian.Uint16(b))
	ls.Keys = append(ls.Keys, EncryptionKey{Type: kind, Key: bytes.Clone(key)})
	return nil
}

func (p *leaseSetParser) leases(ls *LeaseSet2) error {
	count, err := p.count(0, MaxLeases, "leases")
	for i := 0; i < count && err == nil; i++ {
		var b []byte
		if b, err = p.next(Lease2Size); err == nil {
			lease, _ := ParseLease2(b)
			ls.Leases = append(ls.Leases, lease)
		}
	}
	return err
}

func (p *leaseSetParser) count(minCount, maxCount int, what string) (int, error) {
	b, err := p.next(1)
	if err != nil {
		return 0, err
	}
	if n := int(b[0]); n < minCount || n > maxCount {
		return 0, fmt.Errorf("%d %s, want %d to %d: %w", n, what, minCount, maxCount, ErrInvalid)
	}
	return int(b[0]), nil
}

func (p *leaseSetParser) signature(ls *LeaseSet2) error {
	b, err := p.next(ls.signingType().SignatureSize())
	ls.Signature = bytes.Clone(b)
	return err
}

// An originalBody holds a signed body both as it was received and as AppendBody encodes it, each
// prefixed with StoreLeaseSet2. As long as the fields are unchanged, the signature is verified
// against received.
type originalBody struct{ received, encoded []byte }

// Sign signs ls, sets its Signature and returns the whole encoded LeaseSet. It returns an error if
// the lifetime of ls exceeds MaxLeaseSetLife, or if the signer's key type differs from the one that
// ls specifies.
func (ls *LeaseSet2) Sign(signer Signer) ([]byte, error) {
	if lifetime := ls.Expires.Sub(ls.Published); lifetime > MaxLeaseSetLife {
		return nil, fmt.Errorf("sign LeaseSet2: expires %v after it was published, at most %v: %w", lifetime, MaxLeaseSetLife, ErrInvalid)
	}
	if want := ls.signingType(); signer.SigType() != want {
		return nil, fmt.Errorf("sign LeaseSet2: signer has %v, LeaseSet names %v: %w", signer.SigType(), want, ErrInvalid)
	}
	signed, err := ls.signedBytes()
	if err != nil {
		return nil, err
	}
	signature, err := signer.Sign(signed)
	if err != nil {
		return nil, fmt.Errorf("sign LeaseSet2: %w", err)
	}
	ls.Signature = signature
	ls.original = nil
	return append(signed[1:], signature...), nil
}

// signingType returns the type of the key that verifies Signature.
func (ls *LeaseSet2) signingType() SigType {
	if ls.Offline != nil {
		return ls.Offline.Key.Type
	}
	return ls.Destination.SigType()
}

// Verify returns nil if ls is signed by its Destination, or by a transient key that its
// Destination has signed. It does not check dates.
//
// For a LeaseSet from ParseLeaseSet2 it checks the received bytes, in whatever order they were.
// After a field has changed the LeaseSet no longer verifies, until it is signed again or the
// change is undone.
func (ls *LeaseSet2) Verify() error {
	key := ls.Destination.SigningKey
	if ls.Offline != nil {
		if err := ls.Offline.Verify(ls.Destination); err != nil {
			return fmt.Errorf("verify LeaseSet2: %w", err)
		}
		key = func() SigningPublicKey { return ls.Offline.Key }
	}
	signed, err := ls.signedBytes()
	if err != nil {
		return err
	}
	if ls.original != nil && bytes.Equal(signed, ls.original.encoded) {
		signed = ls.original.received
	}
	if err := key().Verify(signed, ls.Signature); err != nil {
		return fmt.Errorf("verify LeaseSet2: %w", err)
	}
	return nil
}

// OfflineExpired reports whether ls is signed by a transient key that is no longer valid. Such a
// LeaseSet must be rejected, although it passes Verify.
func (ls *LeaseSet2) OfflineExpired() bool {
	return ls.Offline != nil && !time.Now().Before(ls.Offline.Expires)
}

// typicalLeaseSetSize is a buffer size in bytes that fits 16 leases and an Ed25519 Destination.
const typicalLeaseSetSize = 1536

// signedBytes returns the bytes that are signed.
func (ls *LeaseSet2) signedBytes() ([]byte, error) {
	return ls.AppendBody(append(make([]byte, 0, typicalLeaseSetSize), StoreLeaseSet2))
}

// Types of netDB entries, as in I2NP's DatabaseStore and I2CP's CreateLeaseSet2. The signature
// of a LeaseSet2 also covers its type.
const (
	StoreRouterInfo        = 0
	StoreLeaseSet          = 1
	StoreLeaseSet2         = 3
	StoreEncryptedLeaseSet = 5
	StoreMetaLeaseSet      = 7
)

// A StoreType is the type of a netDB entry.
type StoreType byte

var storeNames = map[StoreType]string{
	StoreRouterInfo:        "RouterInfo",
	StoreLeaseSet:          "LeaseSet",
	StoreLeaseSet2:         "LeaseSet2",
	StoreEncryptedLeaseSet: "EncryptedLeaseSet",
	StoreMetaLeaseSet:      "MetaLeaseSet",
}

// String returns the specification's name of t.
func (t StoreType) String() string {
	if name, ok := storeNames[t]; ok {
		return name
	}
	return fmt.Sprintf("netDB entry of type %d", byte(t))
}

// ParseStored parses all of b as a netDB entry: a type byte followed by the entry. For types other
// than LeaseSet2 it returns ErrUnsupported.
func ParseStored(b []byte) (*LeaseSet2, error) {
	if len(b) == 0 {
		return nil, fmt.Errorf("netDB entry: %w", ErrTruncated)
	}
	if t := StoreType(b[0]); t != StoreLeaseSet2 {
		return nil, fmt.Errorf("%v: only LeaseSet2 can be read: %w", t, ErrUnsupported)
	}
	ls, n, err := ParseLeaseSet2(b[1:])
	if err == nil && n != len(b)-1 {
		return nil, fmt.Errorf("LeaseSet2 with %d bytes after it: %w", len(b)-1-n, ErrInvalid)
	}
	return ls, err
}

// Sizes of encoded leases in bytes ("Lease", "Lease2").
const (
	LeaseSize  = 44
	Lease2Size = 40
)

// A Lease is an inbound tunnel of a Destination: peers send to tunnel Tunnel at router Gateway
// until End. The same type is used for the older Lease (End in milliseconds) and for Lease2
// (End in seconds).
type Lease struct {
	Gateway Hash
	Tunnel  uint32
	End     time.Time
}

// SameTunnel reports whether l and o refer to the same tunnel, even if their expiry times differ.
func (l Lease) SameTunnel(o Lease) bool { return l.Gateway == o.Gateway && l.Tunnel == o.Tunnel }

// AppendLease appends l as a Lease of 44 bytes.
func (l Lease) AppendLease(b []byte) []byte {
	b = append(b, l.Gateway[:]...)
	b = binary.BigEndian.AppendUint32(b, l.Tunnel)
	return binary.BigEndian.AppendUint64(b, uint64(l.End.UnixMilli()))
}

// AppendLease2 appends l as a Lease2 of 40 bytes. End is truncated to whole seconds.
func (l Lease) AppendLease2(b []byte) []byte {
	b = append(b, l.Gateway[:]...)
	b = binary.BigEndian.AppendUint32(b, l.Tunnel)
	return binary.BigEndian.AppendUint32(b, uint32(l.End.Unix()))
}

// ParseLease reads the Lease of 44 bytes at the start of b.
func ParseLease(b []byte) (Lease, error) {
	if len(b) < LeaseSize {
		return Lease{}, fmt.Errorf("lease of %d bytes, want %d: %w", len(b), LeaseSize, ErrTruncated)
	}
	ms := binary.BigEndian.Uint64(b[HashSize+4:])
	if ms > maxDate*1000 {
		return Lease{}, fmt.Errorf("lease expires at %d ms: %w", ms, ErrInvalid)
	}
	return Lease{
		Gateway: Hash(b[:HashSize]),
		Tunnel:  binary.BigEndian.Uint32(b[HashSize:]),
		End:     time.UnixMilli(int64(ms)),
	}, nil
}

// ParseLease2 reads the Lease2 of 40 bytes at the start of b.
func ParseLease2(b []byte) (Lease, error) {
	if len(b) < Lease2Size {
		return Lease{}, fmt.Errorf("lease of %d bytes, want %d: %w", len(b), Lease2Size, ErrTruncated)
	}
	return Lease{
		Gateway: Hash(b[:HashSize]),
		Tunnel:  binary.BigEndian.Uint32(b[HashSize:]),
		End:     time.Unix(int64(binary.BigEndian.Uint32(b[HashSize+4:])), 0),
	}, nil
}

// maxDate is the last date, in seconds, that fits into the 4 bytes of a LeaseSet's dates: in
// February 2106.
const maxDate = 0xffffffff

// fitsDate reports whether t fits in 4 bytes.
func fitsDate(t time.Time) bool { return t.Unix() >= 0 && t.Unix() <= maxDate }

// A Mapping is a set of options ("Mapping"): short strings by name.
type Mapping map[string]string

const (
	maxMappingSize   = 0xffff
	maxMappingString = 0xff
)

// AppendTo appends the encoded mapping, sorted by key so that it can be signed: size 2, then
// for each entry "len1 key = len1 value ;". Keys and values are UTF-8 of at most 255 bytes.
// Other bytes are written unchanged, but Java I2P decodes them differently and then rejects the
// signature.
func (m Mapping) AppendTo(b []byte) ([]byte, error) {
	start := len(b)
	b = append(b, 0, 0)
	for _, key := range slices.SortedFunc(maps.Keys(m), compareKeys) {
		value := m[key]
		if len(key) > maxMappingString || len(value) > maxMappingString {
			return nil, fmt.Errorf("option %.40q: key and value are at most 255 bytes: %w", key, ErrInvalid)
		}
		b = append(append(b, byte(len(key))), key...)
		b = append(append(b, '=', byte(len(value))), value...)
		b = append(b, ';')
	}
	size := len(b) - start - 2
	if size > maxMappingSize {
		return nil, fmt.Errorf("options of %d bytes, want at most %d: %w", size, maxMappingSize, ErrInvalid)
	}
	binary.BigEndian.PutUint16(b[start:], uint16(size))
	return b, nil
}

// compareKeys orders keys as Java's String.compareTo does, by UTF-16 units, since Java I2P
// sorts again before it checks a signature. That differs from the order of the bytes only above
// U+D7FF. Keys that are not UTF-8 are ordered by their bytes.
func compareKeys(a, b string) int {
	return cmp.Or(slices.Compare(utf16.Encode([]rune(a)), utf16.Encode([]rune(b))), cmp.Compare(a, b))
}

// ParseMapping reads the mapping at the start of b and returns it with its size. The keys may
// be in any order. For a repeated key it returns ErrInvalid: signed mappings must not have any,
// and Java I2P refuses them.
func ParseMapping(b []byte) (Mapping, int, error) {
	if len(b) < 2 {
		return nil, 0, fmt.Errorf("options: %w", ErrTruncated)
	}
	size := int(binary.BigEndian.Uint16(b))
	if len(b) < 2+size {
		return nil, 0, fmt.Errorf("options of %d bytes, want %d: %w", len(b)-2, size, ErrTruncated)
	}
	m := Mapping{}
	for rest := b[2 : 2+size]; len(rest) > 0; {
		key, value, n, err := parseOption(rest)
		if err != nil {
			return nil, 0, err
		}
		if _, dup := m[key]; dup {
			return nil, 0, fmt.Errorf("option %.40q is repeated: %w", key, ErrInvalid)
		}
		m[key] = value
		rest = rest[n:]
	}
	return m, 2 + size, nil
}

// parseOption reads one "len1 key = len1 value ;".
func parseOption(b []byte) (key, value string, n int, err error) {
	key, n, err = parseDelimited(b, '=')
	if err != nil {
		return "", "", 0, err
	}
	value, m, err := parseDelimited(b[n:], ';')
	return key, value, n + m, err
}

func parseDelimited(b []byte, end byte) (string, int, error) {
	if len(b) < 1 || len(b) < 2+int(b[0]) {
		return "", 0, fmt.Errorf("option: %w", ErrTruncated)
	}
	n := 1 + int(b[0])
	if b[n] != end {
		return "", 0, fmt.Errorf("option ends in %q, want %q: %w", b[n], end, ErrInvalid)
	}
	return string(b[1:n]), n + 1, nil
}
