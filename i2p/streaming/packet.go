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

// Flags are the type of a packet and the options that it has ("Streaming Library
// Specification", Flags and Option Data Fields).
type Flags uint16

// The flags. The others are reserved, and ignored.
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
	// MaxNACKs is how many NACKs a packet can have.
	MaxNACKs = 255
	// replayNACKs is how many NACKs of a SYN contain the receiver's hash.
	replayNACKs = i2p.HashSize / 4
	// ChokeDelay is the least Delay that asks for a pause.
	ChokeDelay = 60001
)

// Errors of packets.
var (
	// ErrPacket means that bytes are not a packet of the protocol.
	ErrPacket = errors.New("not a streaming packet")
	// ErrUnsigned means that a packet has no valid signature but needs one.
	ErrUnsigned = errors.New("streaming packet is not signed")

	errNoSignature = errors.New("there is no signature")
)

// A Packet is one packet of the protocol ("Streaming Library Specification", Packet Format):
//
//	send stream ID 4 | receive stream ID 4 | sequence number 4 | ack through 4 |
//	NACK count 1 | NACKs 4 each | resend delay 1 | flags 2 | option size 2 |
//	options | payload
//
// with the options, those whose flag is set, in this order:
//
//	delay 2 | from 387+ | max packet size 2 | offline signature | signature
//
// Its slices are parts of the parsed bytes.
type Packet struct {
	// SendID is the ID that the receiver of the packet chose, 0 in a first SYN;
	// ReceiveID is the sender's.
	SendID, ReceiveID uint32
	// Seq is 0 in a SYN, and in a packet that has neither payload nor FlagSync.
	Seq uint32
	// AckThrough is the highest number received, unless FlagNoAck is set or
	// SendID is 0.
	AckThrough uint32
	// NACKs are the missing numbers below AckThrough, 4 bytes each; in a SYN the hash of the
	// receiver, or nothing.
	NACKs []byte
	// ResendDelay is the sender's timeout in seconds, a hint.
	ResendDelay uint8
	Flags       Flags
	// Delay, with FlagDelay, is how long acks may wait, in milliseconds. From ChokeDelay on the
	// sender of the packet asks for a pause.
	Delay uint16
	// From is the sender's encoded Destination, with FlagFrom.
	From []byte
	// MaxSize is the largest payload that the sender accepts, with FlagMaxSize.
	MaxSize uint16
	// Payload is the data of the stream.
	Payload []byte

	raw []byte
	// proofAt and proofEnd enclose the offline signature, if any, and the signature.
	proofAt, proofEnd int
}

// mustBeSigned reports whether an outgoing packet needs a signature.
func (p *Packet) mustBeSigned() bool { return p.Flags&(FlagSync|FlagClose|FlagReset) != 0 }

// NACKCount returns the number of NACKs.
func (p *Packet) NACKCount() int { return len(p.NACKs) / 4 }

// NACK returns NACK number i, counted from 0.
func (p *Packet) NACK(i int) uint32 { return binary.BigEndian.Uint32(p.NACKs[4*i:]) }

// Parse reads b into p. It checks the form only, and allocates nothing. An error is ErrPacket.
func (p *Packet) Parse(b []byte) error {
	*p = Packet{raw: b}
	if len(b) < headerSize {
		return fmt.Errorf("%w: %d bytes, a header has %d", ErrPacket, len(b), headerSize)
	}
	p.SendID = binary.BigEndian.Uint32(b)
	p.ReceiveID = binary.BigEndian.Uint32(b[4:])
	p.Seq = binary.BigEndian.Uint32(b[8:])
	p.AckThrough = binary.BigEndian.Uint32(b[12:])
	nacksEnd := 17 + 4*int(b[16])
	optionsAt := nacksEnd + 5
	if len(b) < optionsAt {
		return fmt.Errorf("%w: ends in its %d NACKs", ErrPacket, b[16])
	}
	p.NACKs = b[17:nacksEnd]
	p.ResendDelay = b[nacksEnd]
	p.Flags = Flags(binary.BigEndian.Uint16(b[nacksEnd+1:]))
	payloadAt := optionsAt + int(binary.BigEndian.Uint16(b[nacksEnd+3:]))
	if len(b) < payloadAt {
		return fmt.Errorf("%w: ends in its options", ErrPacket)
	}
	p.Payload = b[payloadAt:]
	return p.parseOptions(b[:payloadAt], optionsAt)
}

// parseOptions reads the options, which begin at b[at].
func (p *Packet) parseOptions(b []byte, at int) error {
	need := func(n int) bool { return len(b)-at >= n }
	if p.Flags&FlagDelay != 0 {
		if !need(2) {
			return fmt.Errorf("%w: no room for its delay", ErrPacket)
		}
		p.Delay = binary.BigEndian.Uint16(b[at:])
		at += 2
	}
	if p.Flags&FlagFrom != 0 {
		size, ok := destinationSize(b[at:])
		if !ok {
			return fmt.Errorf("%w: no room for its sender", ErrPacket)
		}
		p.From = b[at : at+size]
		at += size
	}
	if p.Flags&FlagMaxSize != 0 {
		if !need(2) {
			return fmt.Errorf("%w: no room for its max packet size", ErrPacket)
		}
		p.MaxSize = binary.BigEndian.Uint16(b[at:])
		at += 2
	}
	p.proofAt, p.proofEnd = at, len(b)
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

// Verify returns nil if sender, which the packet claims as its sender, has signed all of it,
// with zeros in place of the signature. An offline signature must not have expired by now.
// Verify writes to the packet and restores it. The error is ErrUnsigned.
//
// A packet without FlagOffline is checked with sender.Key. A peer with a transient key in its
// SYN may sign later packets with that and leave FlagOffline out; pass a Sender with the key
// that SigningKey returned for these.
func (p *Packet) Verify(sender *datagram.Sender, now time.Time) error {
	key, signatureAt, err := p.signedBy(sender, now)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnsigned, err)
	}
	proof := p.raw[signatureAt:p.proofEnd]
	if size := key.Type.SignatureSize(); len(proof) != size {
		return fmt.Errorf("%w: a signature of %d bytes, want %d", ErrUnsigned, len(proof), size)
	}
	var kept [512]byte // RSA-4096, the largest, has 512
	signature := kept[:copy(kept[:], proof)]
	clear(proof)
	err = key.Verify(p.raw, signature)
	copy(proof, signature)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnsigned, err)
	}
	return nil
}

// SigningKey returns the key with which Verify checks: the transient key in the packet, else
// the sender's. The error is ErrUnsigned.
func (p *Packet) SigningKey(sender *datagram.Sender, now time.Time) (i2p.SigningPublicKey, error) {
	key, _, err := p.signedBy(sender, now)
	if err != nil {
		return key, fmt.Errorf("%w: %w", ErrUnsigned, err)
	}
	return key, nil
}

// signedBy returns the key that must have signed, and the position of the signature.
func (p *Packet) signedBy(sender *datagram.Sender, now time.Time) (i2p.SigningPublicKey, int, error) {
	if p.Flags&FlagSigned == 0 {
		return i2p.SigningPublicKey{}, 0, errNoSignature
	}
	if p.Flags&FlagOffline == 0 {
		return sender.Key, p.proofAt, nil
	}
	offline, n, err := i2p.ParseOfflineSignature(p.raw[p.proofAt:p.proofEnd], sender.Destination.SigType())
	if err != nil {
		return i2p.SigningPublicKey{}, 0, err
	}
	if !offline.Expires.After(now) {
		return i2p.SigningPublicKey{}, 0, datagram.ErrExpired
	}
	return offline.Key, p.proofAt + n, offline.Verify(sender.Destination)
}

// AppendTo appends the packet without a signature: From is written if FlagFrom is set, and so
// on; FlagSigned and FlagOffline must not be set (see AppendSigned). It does not check that
// there are at most MaxNACKs NACKs.
func (p *Packet) AppendTo(b []byte) []byte {
	b, sizeAt := p.appendHead(b)
	binary.BigEndian.PutUint16(b[sizeAt:], uint16(len(b)-sizeAt-2))
	return append(b, p.Payload...)
}

// appendHead appends everything before the signatures; the size of the options is left 0.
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

// AppendSigned appends the packet, signed by o, whose Destination is its From if FlagFrom is
// set. It sets FlagSigned. If o has an offline signature it also sets FlagOffline, and
// FlagFrom, which that needs.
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
	signAt, size := len(b), o.Signer.SigType().SignatureSize()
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

// signerLocked returns the signer of the stream's packets: the one that signed its SYN while
// that is permitted, and then the newest.
//
// Each signed packet has FROM and, from a transient key, OFFLINE_SIGNATURE, as in the SYN,
// though the specification permits a CLOSE without them. The reasons are in i2pd 2.45.1 and
// 2.58 (libi2pd/Streaming.cpp, ProcessOptions, UpdateCurrentRemoteLease; LeaseSet.h,
// ProcessOfflineSignature) and Java I2P (Packet.verifySignature,
// ConnectionPacketHandler.verifySignature); a test with 2.45.1 has shown that it accepts a
// CLOSE by the SYN's key and by a newer one:
//
//   - i2pd forgets the SYN's key when it gets a new LeaseSet that is signed by
//     the Destination's own key, as ours are, and uses that for signatures without
//     OFFLINE_SIGNATURE. So every signed packet must have it.
//   - i2pd then takes the key from the packet, but keeps the SYN's if it has no
//     LeaseSet at the moment. So the key must be the SYN's while that is valid.
//   - Both check each date. i2pd ends a stream whose CLOSE has expired without an
//     ack for it, Java drops such a CLOSE. So the SYN's key is replaced when it
//     expires: Java checks a packet with FROM by the key in it and not by the
//     SYN's, i2pd does the same, except in the case above.
//   - i2pd 2.58 checks none of this if the packet came in a ratchet session
//     whose static key is in our LeaseSet, which is the usual case.
//
// Unsigned packets, all data and acks, need no permission.
func (st *Stream) signerLocked() *datagram.Origin {
	if !st.origin.Expired(time.Now()) {
		return st.origin
	}
	if newest, err := st.stack.cfg.Current(); err == nil {
		st.origin = newest
	}
	return st.origin
}

// sendPacketLocked sends a packet of the stream that is not in a segment.
func (st *Stream) sendPacketLocked(p *Packet) {
	var o *datagram.Origin
	if p.mustBeSigned() {
		o = st.signerLocked()
	}
	st.stack.sendPacket(o, st.remote, st.localPort, st.remotePort, p)
}

// verifyLocked checks the signature. i2pd 2.45.1 may sign a CLOSE with the transient key of the
// SYN without a mention of that (libi2pd/Streaming.cpp, SendClose). The key is valid for the
// stream as long as it lives.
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

// verifyIgnoringDate is Verify without the date, if the offline signature is for the key that
// the peer has used before.
func (p *Packet) verifyIgnoringDate(transient *Remote) error {
	always := time.Time{}
	key, err := p.SigningKey(transient, always)
	if err != nil {
		return err
	}
	if key.Type != transient.Key.Type || !bytes.Equal(key.Key, transient.Key.Key) {
		return datagram.ErrExpired
	}
	return p.Verify(transient, always)
}
