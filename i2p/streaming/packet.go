package streaming

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
)

// Flags specify the type of a packet and which options it carries ("Streaming Library
// Specification", Flags and Option Data Fields).
type Flags uint16

// Packet flags. All other bits are reserved and ignored.
const (
	FlagSync           Flags = 1 << 0
	FlagClose          Flags = 1 << 1
	FlagReset          Flags = 1 << 2
	FlagSigned         Flags = 1 << 3
	FlagWantsSignature Flags = 1 << 4 // unused
	FlagFrom           Flags = 1 << 5
	FlagDelay          Flags = 1 << 6
	FlagMaxSize        Flags = 1 << 7
	FlagInteractive    Flags = 1 << 8
	FlagEcho           Flags = 1 << 9
	FlagNoAck          Flags = 1 << 10
	FlagOffline        Flags = 1 << 11
)

const (
	// headerSize is the size of a header without NACKs.
	headerSize = 22
	// MaxNACKs is the maximum number of NACKs in a packet.
	MaxNACKs = 255
	// replayNACKs is the number of NACKs that hold the receiver's hash in a SYN.
	replayNACKs = i2p.HashSize / 4
	// ChokeDelay is the smallest Delay that requests a pause.
	ChokeDelay = 60001
)

// Errors returned when parsing and verifying packets.
var (
	// ErrPacket means that the input is not a valid streaming packet.
	ErrPacket = errors.New("not a streaming packet")
	// ErrUnsigned means that a packet lacks a required valid signature.
	ErrUnsigned = errors.New("streaming packet is not signed")

	errNoSignature = errors.New("missing signature")
)

// A Packet is one packet of the protocol ("Streaming Library Specification", Packet Format):
//
//	send stream ID 4 | receive stream ID 4 | sequence number 4 | ack through 4 |
//	NACK count 1 | NACKs 4 each | resend delay 1 | flags 2 | option size 2 |
//	options | payload
//
// Each option is present only if its flag is set. The order is:
//
//	delay 2 | from 387+ | max packet size 2 | offline signature | signature
//
// The slices of a parsed Packet alias the input.
type Packet struct {
	// SendID is the stream ID chosen by the packet's receiver, or 0 in an initial SYN. ReceiveID is
	// the ID chosen by its sender.
	SendID, ReceiveID uint32
	// Seq is 0 in a SYN, and in a packet that has neither payload nor FlagSync.
	Seq uint32
	// AckThrough is the highest sequence number received. It is invalid if FlagNoAck is set or
	// SendID is 0.
	AckThrough uint32
	// NACKs holds the missing sequence numbers below AckThrough, 4 bytes each. In a SYN it holds
	// the receiver's hash or is empty.
	NACKs []byte
	// ResendDelay is the sender's retransmission timeout in seconds. It is only a hint.
	ResendDelay uint8
	Flags       Flags
	// Delay is the maximum ack delay in milliseconds, if FlagDelay is set. A value of ChokeDelay or
	// more requests a pause.
	Delay uint16
	// From is the sender's encoded Destination, if FlagFrom is set.
	From []byte
	// MaxSize is the largest payload that the sender accepts, if FlagMaxSize is set.
	MaxSize uint16
	// Payload is the data of the stream.
	Payload []byte

	raw []byte
	// signaturesStart and signaturesEnd enclose the offline signature, if any, and the signature.
	signaturesStart, signaturesEnd int
}

// mustBeSigned reports whether an outgoing packet needs a signature.
func (p *Packet) mustBeSigned() bool { return p.Flags&(FlagSync|FlagClose|FlagReset) != 0 }

// NACKCount returns the number of NACKs.
func (p *Packet) NACKCount() int { return len(p.NACKs) / 4 }

// NACK returns NACK number i, counted from 0.
func (p *Packet) NACK(i int) uint32 { return binary.BigEndian.Uint32(p.NACKs[4*i:]) }

// Parse parses b into p without allocating. It checks only the syntax. Any error wraps ErrPacket.
func (p *Packet) Parse(b []byte) error {
	*p = Packet{raw: b}
	if len(b) < headerSize {
		return fmt.Errorf("%w: %d bytes, want at least %d", ErrPacket, len(b), headerSize)
	}
	p.SendID = binary.BigEndian.Uint32(b)
	p.ReceiveID = binary.BigEndian.Uint32(b[4:])
	p.Seq = binary.BigEndian.Uint32(b[8:])
	p.AckThrough = binary.BigEndian.Uint32(b[12:])
	nacksEnd := 17 + 4*int(b[16])
	optionsAt := nacksEnd + 5
	if len(b) < optionsAt {
		return fmt.Errorf("%w: truncated list of %d NACKs", ErrPacket, b[16])
	}
	p.NACKs = b[17:nacksEnd]
	p.ResendDelay = b[nacksEnd]
	p.Flags = Flags(binary.BigEndian.Uint16(b[nacksEnd+1:]))
	payloadAt := optionsAt + int(binary.BigEndian.Uint16(b[nacksEnd+3:]))
	if len(b) < payloadAt {
		return fmt.Errorf("%w: truncated options", ErrPacket)
	}
	p.Payload = b[payloadAt:]
	return p.parseOptions(b[:payloadAt], optionsAt)
}

// parseOptions reads the options, which begin at b[at].
func (p *Packet) parseOptions(b []byte, at int) error {
	need := func(n int) bool { return len(b)-at >= n }
	if p.Flags&FlagDelay != 0 {
		if !need(2) {
			return fmt.Errorf("%w: truncated delay option", ErrPacket)
		}
		p.Delay = binary.BigEndian.Uint16(b[at:])
		at += 2
	}
	if p.Flags&FlagFrom != 0 {
		size, ok := destinationSize(b[at:])
		if !ok {
			return fmt.Errorf("%w: truncated FROM option", ErrPacket)
		}
		p.From = b[at : at+size]
		at += size
	}
	if p.Flags&FlagMaxSize != 0 {
		if !need(2) {
			return fmt.Errorf("%w: truncated max packet size option", ErrPacket)
		}
		p.MaxSize = binary.BigEndian.Uint16(b[at:])
		at += 2
	}
	p.signaturesStart, p.signaturesEnd = at, len(b)
	return nil
}

// destinationSize returns the size of the encoded Destination at the start of b: 256 and 128
// bytes of keys, and a certificate: type 1 | length 2 | data.
func destinationSize(b []byte) (int, bool) {
	const keys = 256 + 128
	if len(b) < keys+3 {
		return 0, false
	}
	size := keys + 3 + int(binary.BigEndian.Uint16(b[keys+1:]))
	return size, size <= len(b)
}

// Verify checks that sender signed the whole packet, with zeros in place of the signature, and that
// any offline signature is still valid at now. It modifies the packet temporarily. Any error wraps
// ErrUnsigned.
//
// A packet without FlagOffline is checked against sender.Key. A peer whose SYN had a transient key
// may sign later packets with that key and omit FlagOffline. For such packets, pass a Sender with
// the key that SigningKey returned for the SYN.
func (p *Packet) Verify(sender *datagram.Sender, now time.Time) error {
	key, signatureAt, err := p.signedBy(sender, now)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnsigned, err)
	}
	proof := p.raw[signatureAt:p.signaturesEnd]
	if size := key.Type.SignatureSize(); len(proof) != size {
		return fmt.Errorf("%w: signature has %d bytes, want %d", ErrUnsigned, len(proof), size)
	}
	var saved [512]byte // size of the largest signature, RSA-4096
	signature := saved[:copy(saved[:], proof)]
	clear(proof)
	err = key.Verify(p.raw, signature)
	copy(proof, signature)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnsigned, err)
	}
	return nil
}

// SigningKey returns the key that Verify uses: the packet's transient key if it has one, and
// otherwise the sender's key. Any error wraps ErrUnsigned.
func (p *Packet) SigningKey(sender *datagram.Sender, now time.Time) (i2p.SigningPublicKey, error) {
	key, _, err := p.signedBy(sender, now)
	if err != nil {
		return key, fmt.Errorf("%w: %w", ErrUnsigned, err)
	}
	return key, nil
}

// signedBy returns the expected signing key and the offset of the signature.
func (p *Packet) signedBy(sender *datagram.Sender, now time.Time) (i2p.SigningPublicKey, int, error) {
	if p.Flags&FlagSigned == 0 {
		return i2p.SigningPublicKey{}, 0, errNoSignature
	}
	if p.Flags&FlagOffline == 0 {
		return sender.Key, p.signaturesStart, nil
	}
	offline, n, err := i2p.ParseOfflineSignature(p.raw[p.signaturesStart:p.signaturesEnd], sender.Destination.SigType())
	if err != nil {
		return i2p.SigningPublicKey{}, 0, err
	}
	if !offline.Expires.After(now) {
		return i2p.SigningPublicKey{}, 0, datagram.ErrExpired
	}
	return offline.Key, p.signaturesStart + n, offline.Verify(sender.Destination)
}

// AppendTo appends the unsigned packet to b, with the options whose flags are set. FlagSigned and
// FlagOffline must not be set (see AppendSigned). It does not check that there are at most MaxNACKs
// NACKs.
func (p *Packet) AppendTo(b []byte) []byte {
	b, sizeAt := p.appendHead(b)
	binary.BigEndian.PutUint16(b[sizeAt:], uint16(len(b)-sizeAt-2))
	return append(b, p.Payload...)
}

// appendHead appends everything that precedes the signatures, leaving the option size field 0.
func (p *Packet) appendHead(b []byte) (out []byte, sizeAt int) {
	b = binary.BigEndian.AppendUint32(b, p.SendID)
	b = binary.BigEndian.AppendUint32(b, p.ReceiveID)
	b = binary.BigEndian.AppendUint32(b, p.Seq)
	b = binary.BigEndian.AppendUint32(b, p.AckThrough)
	b = append(b, byte(len(p.NACKs)/4))
	b = append(b, p.NACKs...)
	b = append(b, p.ResendDelay)
	b = binary.BigEndian.AppendUint16(b, uint16(p.Flags))
	sizeAt = len(b)
	b = append(b, 0, 0)
	if p.Flags&FlagDelay != 0 {
		b = binary.BigEndian.AppendUint16(b, p.Delay)
	}
	if p.Flags&FlagFrom != 0 {
		b = append(b, p.From...)
	}
	if p.Flags&FlagMaxSize != 0 {
		b = binary.BigEndian.AppendUint16(b, p.MaxSize)
	}
	return b, sizeAt
}

// AppendSigned appends the packet to b, signed by o, and sets FlagSigned. If FlagFrom is set, From
// is o's Destination. If o has an offline signature, AppendSigned also sets FlagOffline and
// FlagFrom, which FlagOffline requires.
func (p *Packet) AppendSigned(b []byte, o *datagram.Origin) ([]byte, error) {
	start := len(b)
	p.Flags |= FlagSigned
	if o.Offline != nil {
		p.Flags |= FlagFrom | FlagOffline
	}
	if p.Flags&FlagFrom != 0 {
		p.From = o.Destination.Bytes()
	}
	b, sizeAt := p.appendHead(b)
	if o.Offline != nil {
		b = o.Offline.AppendTo(b)
	}
	signAt := len(b)
	size := o.Signer.SigType().SignatureSize()
	b = append(b, make([]byte, size)...)
	binary.BigEndian.PutUint16(b[sizeAt:], uint16(len(b)-sizeAt-2))
	b = append(b, p.Payload...)
	signature, err := o.Signer.Sign(b[start:])
	if err == nil && len(signature) != size {
		err = fmt.Errorf("%d bytes, want %d", len(signature), size)
	}
	if err != nil {
		return b[:start], fmt.Errorf("sign streaming packet: %w", err)
	}
	copy(b[signAt:], signature)
	return b, nil
}

// signerLocked returns the signer for the stream's packets: the one that signed the SYN until its
// delegation expires, and the newest one after that.
//
// Like the SYN, every signed packet carries FROM and, if the key is transient, OFFLINE_SIGNATURE,
// although the specification permits a CLOSE without them. This follows from the behaviour of i2pd
// 2.45.1 and 2.58 (libi2pd/Streaming.cpp, ProcessOptions, UpdateCurrentRemoteLease; LeaseSet.h,
// ProcessOfflineSignature) and Java I2P (Packet.verifySignature,
// ConnectionPacketHandler.verifySignature). In a test, 2.45.1 accepted a CLOSE signed by either the
// SYN's key or a newer one.
//
//   - i2pd discards the SYN's key when it receives a new LeaseSet signed by the Destination's own
//     key, as ours are, and then uses that key for signatures without OFFLINE_SIGNATURE. Every
//     signed packet must therefore include the option.
//   - i2pd then takes the key from the packet, but keeps the SYN's key if it currently has no
//     LeaseSet. The SYN's key must therefore be used while it is valid.
//   - Both routers check the expiry every time. On a CLOSE with an expired key, i2pd ends the
//     stream without an ack and Java drops the packet. The SYN's key is therefore replaced when it
//     expires. Java verifies a packet that has FROM with the key in that packet, not the SYN's. So
//     does i2pd, except in the case above.
//   - i2pd 2.58 skips all these checks if the packet arrived in a ratchet session whose static key
//     is in our LeaseSet, which is the usual case.
//
// Data and acks are unsigned and need no delegation.
func (st *Stream) signerLocked() *datagram.Origin {
	if !st.origin.Expired(time.Now()) {
		return st.origin
	}
	if newest, err := st.stack.cfg.Current(); err == nil {
		st.origin = newest
	}
	return st.origin
}

// sendPacketLocked sends a packet of the stream that does not belong to a segment.
func (st *Stream) sendPacketLocked(p *Packet) {
	var o *datagram.Origin
	if p.mustBeSigned() {
		o = st.signerLocked()
	}
	st.stack.sendPacket(st.flow.view.link, o, st.remote, st.localPort, st.remotePort, p)
}

// verifyLocked checks the signature of p. i2pd 2.45.1 may sign a CLOSE with the SYN's transient key
// without indicating it (libi2pd/Streaming.cpp, SendClose). That key stays valid for the lifetime
// of the stream.
func (st *Stream) verifyLocked(p *Packet) error {
	sender := st.remote
	if st.transient != nil && p.Flags&FlagOffline == 0 {
		sender = st.transient
	}
	err := p.Verify(sender, time.Now())
	if errors.Is(err, datagram.ErrExpired) && st.transient != nil {
		err = p.verifyIgnoringDate(st.transient)
	}
	return err
}

// verifyIgnoringDate is like Verify but ignores the expiry, provided that the offline signature is
// for the key that the peer used before.
func (p *Packet) verifyIgnoringDate(transient *Remote) error {
	zeroTime := time.Time{}
	key, err := p.SigningKey(transient, zeroTime)
	if err != nil {
		return err
	}
	if key.Type != transient.Key.Type || !bytes.Equal(key.Key, transient.Key.Key) {
		return datagram.ErrExpired
	}
	return p.Verify(transient, zeroTime)
}
