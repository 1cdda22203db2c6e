package datagram

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// I2CP protocol numbers of the datagram formats in this package and of raw datagrams.
const (
	Protocol1   = 17
	ProtocolRaw = 18
	Protocol2   = 19
	Protocol3   = 20
)

// MaxSize is the maximum size of a datagram in bytes, including the headers of this package. I2CP
// accepts almost 64 KiB, but SAM limits datagrams to 32 KiB, and i2pd truncates larger ones to that
// size (MAX_DATAGRAM_SIZE). Only datagrams of up to about 10 KB arrive reliably.
const MaxSize = 32 << 10

// A Sender is the sender of datagrams, with the values needed to verify its signatures.
type Sender struct {
	Destination i2p.Destination
	Hash        i2p.Hash
	Key         i2p.SigningPublicKey
}

// NewSender returns dest as a Sender.
func NewSender(dest i2p.Destination) *Sender {
	return &Sender{Destination: dest, Hash: dest.Hash(), Key: dest.SigningKey()}
}

// ParseSender parses the From field of a datagram. It does not retain from.
func ParseSender(from []byte) (*Sender, error) {
	dest, n, err := i2p.ParseDestination(from)
	if err == nil && n != len(from) {
		err = fmt.Errorf("sender with %d bytes after it: %w", len(from)-n, i2p.ErrInvalid)
	}
	if err != nil {
		return nil, err
	}
	return NewSender(dest), nil
}

// A Destination ("KeysAndCert") consists of the keys, followed by a certificate: its type (1 byte),
// its length (2 bytes) and, in a key certificate, the signing key type (2 bytes).
const (
	keysSize   = 384
	headSize   = keysSize + 3
	certNull   = 0
	certKey    = 5
	certKeyMin = 4
)

// splitSender splits b after the Destination at its start. It duplicates part of
// i2p.ParseDestination, which has to allocate: a receiver needs only the Destination's size and key
// type before it can look for a known Sender.
func splitSender(b []byte) (from []byte, sig i2p.SigType, rest []byte, err error) {
	if len(b) < headSize {
		return nil, 0, nil, fmt.Errorf("sender of %d bytes: %w", len(b), i2p.ErrTruncated)
	}
	certSize := int(binary.BigEndian.Uint16(b[keysSize+1:]))
	size := headSize + certSize
	if len(b) < size {
		return nil, 0, nil, fmt.Errorf("sender of %d bytes, want %d: %w", len(b), size, i2p.ErrTruncated)
	}
	switch kind := b[keysSize]; {
	case kind == certNull:
		sig = i2p.SigDSASHA1
	case kind == certKey && certSize >= certKeyMin:
		sig = i2p.SigType(binary.BigEndian.Uint16(b[headSize:]))
	default:
		return nil, 0, nil, fmt.Errorf("sender with a certificate of type %d, %d bytes: %w", kind, certSize, i2p.ErrUnsupported)
	}
	if !sig.Known() {
		return nil, 0, nil, fmt.Errorf("sender with a key of type %d: %w", uint16(sig), i2p.ErrUnsupported)
	}
	return b[:size:size], sig, b[size:], nil
}

// take splits b after n bytes.
func take(b []byte, n int, what string) (taken, rest []byte, err error) {
	if len(b) < n {
		return nil, nil, fmt.Errorf("%s of %d bytes, want %d: %w", what, len(b), n, i2p.ErrTruncated)
	}
	return b[:n:n], b[n:], nil
}

// checkSize returns ErrTooLarge if size exceeds MaxSize.
func checkSize(size int) error {
	if size > MaxSize {
		return fmt.Errorf("datagram of %d bytes is larger than %d; send a smaller payload: %w", size, MaxSize, ErrTooLarge)
	}
	return nil
}

// Errors of this package. The decoders also wrap those of package i2p.
var (
	// ErrTooLarge means that a payload does not fit into a datagram.
	ErrTooLarge = errors.New("datagram too large")
	// ErrExpired means that an offline signature has expired.
	ErrExpired = errors.New("offline signature has expired")
)

// A Datagram1 is a repliable datagram, protocol 17: from | signature | payload. It cannot have an
// offline signature. Its fields alias the parsed bytes.
type Datagram1 struct {
	From, Signature, Payload []byte
}

// Overhead1 returns how many bytes a Datagram1 from dest adds to its payload.
func Overhead1(dest i2p.Destination) int { return dest.Size() + dest.SigType().SignatureSize() }

// AppendDatagram1 appends a datagram from dest, signed with the Destination's master key. If the
// result is larger than MaxSize the error is ErrTooLarge.
func AppendDatagram1(b []byte, dest i2p.Destination, signer i2p.Signer, payload []byte) ([]byte, error) {
	if signer.SigType() != dest.SigType() {
		return b, fmt.Errorf("datagram signed by %v key for %v Destination; a transient key needs a datagram2: %w",
			signer.SigType(), dest.SigType(), i2p.ErrInvalid)
	}
	if err := checkSize(Overhead1(dest) + len(payload)); err != nil {
		return b, err
	}
	signature, err := sign1(signer, payload)
	if err != nil {
		return b, fmt.Errorf("sign datagram: %w", err)
	}
	b = dest.AppendTo(b)
	b = append(b, signature...)
	return append(b, payload...), nil
}

// sign1 signs the payload, or its SHA-256 if the key is DSA-SHA1.
func sign1(signer i2p.Signer, payload []byte) ([]byte, error) {
	if signer.SigType() != i2p.SigDSASHA1 {
		return signer.Sign(payload)
	}
	sum := sha256.Sum256(payload)
	return signer.Sign(sum[:])
}

// ParseDatagram1 parses all of b. It does not verify the signature.
func ParseDatagram1(b []byte) (Datagram1, error) {
	from, sig, rest, err := splitSender(b)
	if err != nil {
		return Datagram1{}, fmt.Errorf("datagram: %w", err)
	}
	signature, payload, err := take(rest, sig.SignatureSize(), "datagram: signature")
	if err != nil {
		return Datagram1{}, err
	}
	return Datagram1{From: from, Signature: signature, Payload: payload}, nil
}

// Verify returns nil if sender, whose Destination is d.From, has signed d.
func (d Datagram1) Verify(sender *Sender) error {
	message := d.Payload
	if sender.Key.Type == i2p.SigDSASHA1 {
		sum := sha256.Sum256(d.Payload)
		message = sum[:]
	}
	if err := sender.Key.Verify(message, d.Signature); err != nil {
		return fmt.Errorf("datagram: %w", err)
	}
	return nil
}

// Flags of a Datagram2 and a Datagram3.
const (
	versionMask = 0x0f
	version2    = 2
	version3    = 3
	flagOptions = 1 << 4
	flagOffline = 1 << 5
)

// A Datagram2 is a repliable datagram that is signed for one receiver, protocol 19: from | flags |
// options | offline signature | payload | signature. Its slices alias the parsed bytes.
type Datagram2 struct {
	From []byte
	// Options is the encoded mapping, or nil; i2p.ParseMapping reads it.
	Options []byte
	// Offline, if set, is the offline signature of the transient key that signed.
	Offline            *i2p.OfflineSignature
	Payload, Signature []byte

	signed []byte // from the flags to the end of the payload
}

// An Origin signs Datagram2s and stream packets. It must not be modified after first use.
type Origin struct {
	Destination i2p.Destination
	Signer      i2p.Signer
	// Offline is the offline signature of Signer's key if that is transient.
	Offline *i2p.OfflineSignature
}

// clockSkew is how far a peer's clock may be ahead of ours: routers refuse each other beyond a
// minute ("NTCP2", "SSU2"). An offline signature is not used for anything new in its last
// minute, since peers check its date.
const clockSkew = time.Minute

// Expired reports whether o must not sign anything new: its offline signature has expired, or
// soon will.
func (o *Origin) Expired(now time.Time) bool {
	return o.Offline != nil && !o.Offline.Expires.After(now.Add(clockSkew))
}

// Overhead2 returns how many bytes a Datagram2 without options from o adds to its payload.
func (o Origin) Overhead2() int {
	n := o.Destination.Size() + 2 + o.Signer.SigType().SignatureSize()
	if o.Offline != nil {
		n += 6 + len(o.Offline.Key.Key) + len(o.Offline.Signature)
	}
	return n
}

// AppendDatagram2 appends a datagram from o to the Destination with the hash target. Empty
// options are left out. If the result is larger than MaxSize the error is ErrTooLarge.
func AppendDatagram2(b []byte, o Origin, target i2p.Hash, options i2p.Mapping, payload []byte) ([]byte, error) {
	start := len(b)
	flags := uint16(version2)
	if o.Offline != nil {
		flags |= flagOffline
	}
	// The target is signed but not sent. It is placed before the flags for signing and then
	// overwritten, which saves a second buffer.
	out := o.Destination.AppendTo(b)
	prelude := len(out)
	out, err := appendFlags(append(out, target[:]...), flags, options)
	if err != nil {
		return b, err
	}
	if o.Offline != nil {
		out = o.Offline.AppendTo(out)
	}
	out = append(out, payload...)
	if err := checkSize(len(out) - start - i2p.HashSize + o.Signer.SigType().SignatureSize()); err != nil {
		return b, err
	}
	signature, err := o.Signer.Sign(out[prelude:])
	if err != nil {
		return b, fmt.Errorf("sign datagram2: %w", err)
	}
	out = append(out[:prelude], out[prelude+i2p.HashSize:]...)
	return append(out, signature...), nil
}

// appendFlags appends the flags and, if there are any, the options.
func appendFlags(b []byte, flags uint16, options i2p.Mapping) ([]byte, error) {
	if len(options) == 0 {
		return binary.BigEndian.AppendUint16(b, flags), nil
	}
	return options.AppendTo(binary.BigEndian.AppendUint16(b, flags|flagOptions))
}

// ParseDatagram2 parses all of b. It does not verify the signature, and allocates only for an
// offline signature.
func ParseDatagram2(b []byte) (Datagram2, error) {
	from, sig, signed, err := splitSender(b)
	if err != nil {
		return Datagram2{}, fmt.Errorf("datagram2: %w", err)
	}
	d := Datagram2{From: from}
	flags, options, rest, err := parseFlags(signed, version2)
	if err != nil {
		return Datagram2{}, fmt.Errorf("datagram2: %w", err)
	}
	d.Options = options
	if flags&flagOffline != 0 {
		offline, n, err := i2p.ParseOfflineSignature(rest, sig)
		if err != nil {
			return Datagram2{}, fmt.Errorf("datagram2: %w", err)
		}
		d.Offline = offline
		rest = rest[n:]
		sig = offline.Key.Type
	}
	size := len(rest) - sig.SignatureSize()
	if size < 0 {
		return Datagram2{}, fmt.Errorf("datagram2: signature of %d bytes, want %d: %w", len(rest), sig.SignatureSize(), i2p.ErrTruncated)
	}
	d.Payload, d.Signature = rest[:size:size], rest[size:]
	d.signed = signed[:len(signed)-len(d.Signature)]
	return d, nil
}

// parseFlags reads the flags and the encoded options. It does not parse the options, which most
// receivers do not use.
func parseFlags(b []byte, version uint16) (flags uint16, options, rest []byte, err error) {
	head, rest, err := take(b, 2, "flags")
	if err != nil {
		return 0, nil, nil, err
	}
	flags = binary.BigEndian.Uint16(head)
	if flags&versionMask != version {
		return 0, nil, nil, fmt.Errorf("version %d, want %d: %w", flags&versionMask, version, i2p.ErrUnsupported)
	}
	if flags&flagOptions == 0 {
		return flags, nil, rest, nil
	}
	if len(rest) < 2 {
		return 0, nil, nil, fmt.Errorf("options of %d bytes: %w", len(rest), i2p.ErrTruncated)
	}
	options, rest, err = take(rest, 2+int(binary.BigEndian.Uint16(rest)), "options")
	return flags, options, rest, err
}

// signedPool holds buffers in which Verify assembles the signed bytes, which are not contiguous in
// a datagram.
var signedPool = sync.Pool{New: func() any { b := make([]byte, 0, i2p.HashSize+MaxSize); return &b }}

// Verify returns nil if sender, whose Destination is d.From, has signed d for the receiver with the
// hash target. An offline signature must still be valid at now.
func (d *Datagram2) Verify(sender *Sender, target i2p.Hash, now time.Time) error {
	key := sender.Key
	if d.Offline != nil {
		if now.After(d.Offline.Expires) {
			return fmt.Errorf("datagram2: %w", ErrExpired)
		}
		if err := d.Offline.Verify(sender.Destination); err != nil {
			return fmt.Errorf("datagram2: %w", err)
		}
		key = d.Offline.Key
	}
	buffer := signedPool.Get().(*[]byte)
	defer signedPool.Put(buffer)
	*buffer = append(append((*buffer)[:0], target[:]...), d.signed...)
	if err := key.Verify(*buffer, d.Signature); err != nil {
		return fmt.Errorf("datagram2: %w", err)
	}
	return nil
}

// A Datagram3 is a datagram with an unverified sender, protocol 20: hash | flags | options |
// payload. Its slices alias the parsed bytes.
type Datagram3 struct {
	// From is the hash of the sender that the datagram claims.
	From i2p.Hash
	// Options is the encoded mapping, or nil; i2p.ParseMapping reads it.
	Options []byte
	Payload []byte
}

// Overhead3 is how many bytes a Datagram3 without options adds to its payload.
const Overhead3 = i2p.HashSize + 2

// AppendDatagram3 appends a datagram that claims the sender from. Empty options are left out.
// If the result is larger than MaxSize the error is ErrTooLarge.
func AppendDatagram3(b []byte, from i2p.Hash, options i2p.Mapping, payload []byte) ([]byte, error) {
	out, err := appendFlags(append(b, from[:]...), version3, options)
	if err != nil {
		return b, err
	}
	if err := checkSize(len(out) - len(b) + len(payload)); err != nil {
		return b, err
	}
	return append(out, payload...), nil
}

// ParseDatagram3 reads all of b.
func ParseDatagram3(b []byte) (Datagram3, error) {
	from, rest, err := take(b, i2p.HashSize, "datagram3: sender")
	if err != nil {
		return Datagram3{}, err
	}
	_, options, payload, err := parseFlags(rest, version3)
	if err != nil {
		return Datagram3{}, fmt.Errorf("datagram3: %w", err)
	}
	return Datagram3{From: i2p.Hash(from), Options: options, Payload: payload}, nil
}
