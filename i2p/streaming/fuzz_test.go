package streaming

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
)

// FuzzParse checks that Parse does not panic, that an unsigned packet encodes back to the same
// bytes, and that Verify leaves the packet unchanged even if verification fails.
func FuzzParse(f *testing.F) {
	origin := newOrigin(f, i2p.SigEd25519)
	sender := NewRemote(origin.Destination)
	offline := offlineOrigin(f, packetNow)
	f.Add(signedSYN(f, &origin))
	f.Add(signedSYN(f, &offline))
	f.Add((&Packet{SendID: 1, ReceiveID: 2, NACKs: make([]byte, 8), Payload: []byte("x")}).AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var p Packet
		if p.Parse(b) != nil {
			return
		}
		for i := range p.NACKCount() {
			p.NACK(i)
		}
		before := bytes.Clone(b)
		if err := p.Verify(sender, packetNow); err == nil && p.Flags&FlagSigned == 0 {
			t.Error("Verify accepted an unsigned packet")
		}
		if !bytes.Equal(b, before) {
			t.Error("Verify changed the packet")
		}
		if p.signaturesStart == p.signaturesEnd && p.Flags&(FlagSigned|FlagOffline) == 0 && !bytes.Equal(p.AppendTo(nil), b) {
			t.Errorf("re-encoded packet = %x, want %x", p.AppendTo(nil), b)
		}
	})
}

// FuzzReceive passes packets to a Stack that has a listener and an open stream that is sending. The
// input is a sequence of records: action (1 byte), size (2 bytes), packet. The action bits set the
// stream's IDs in the packet, sign it as the stream's peer, and advance the clock.
func FuzzReceive(f *testing.F) {
	const (
		useIDs = 1 << iota // use the stream's IDs
		signed
		advanceClock
	)
	add := func(packets ...[]byte) {
		var input []byte
		for i, b := range packets {
			input = append(input, byte(i%8))
			input = binary.BigEndian.AppendUint16(input, uint16(len(b)))
			input = append(input, b...)
		}
		f.Add(input)
	}
	data := func(seq uint32, flags Flags) []byte {
		return (&Packet{Seq: seq, AckThrough: 3, NACKs: []byte{0, 0, 0, 1}, Flags: flags, Payload: []byte("payload")}).AppendTo(nil)
	}
	add(data(1, 0), data(2, 0), data(9, FlagDelay), data(1, FlagClose), data(0, FlagNoAck), data(0, FlagReset), data(0, FlagSync))
	add(data(0, FlagEcho), data(3, FlagDelay), data(3, FlagClose), data(1<<31, 0), data(1<<32-1, 0), data(1, 0))
	ours, theirs := newOrigin(f, i2p.SigEd25519), newOrigin(f, i2p.SigEd25519)
	f.Fuzz(func(t *testing.T, input []byte) {
		synctest.Test(t, func(t *testing.T) {
			_, e := listening(t, Config{Origin: ours, ReceiveBuffer: 16 << 10})
			peer := &forger{t, theirs, e, NewRemote(theirs.Destination)}
			peer.receive(peer.sign(peer.syn(77)), nil)
			st := e.streamsWith(peer.remote.Hash)[0]
			st.Write(make([]byte, 20<<10))
			st.SetReadDeadline(time.Now())
			received := 1000
			for len(input) > 3 {
				action, size := input[0], int(binary.BigEndian.Uint16(input[1:]))
				packet := append([]byte(nil), input[3:3+min(size, len(input)-3)]...)
				input = input[3+len(packet):]
				if action&useIDs != 0 && len(packet) >= 8 {
					binary.BigEndian.PutUint32(packet, st.id)
					binary.BigEndian.PutUint32(packet[4:], 77)
				}
				var p Packet
				if action&signed != 0 && p.Parse(packet) == nil {
					p.Flags &^= FlagSigned | FlagOffline
					packet = peer.sign(p)
				}
				received += len(packet)
				peer.receive(packet, nil)
				if action&advanceClock != 0 {
					time.Sleep(10 * time.Millisecond)
				}
			}
			if held := st.receiver.unread + st.receiver.outOfOrderBytes; held > 2*16<<10 {
				t.Errorf("receiver buffers %d bytes, want at most twice ReceiveBuffer", held)
			}
			if n := e.Stats().Open; n > 1+received/400 {
				t.Errorf("%d streams are open, want at most one per 400 bytes received", n)
			}
			st.Read(make([]byte, 100))
			time.Sleep(time.Hour)
			if n := e.Stats().Open; n != 0 {
				t.Errorf("%d streams are open an hour later, want 0", n)
			}
			if sent, limit := e.sentBytes(), 400<<10+20*received; sent > limit {
				t.Errorf("sent %d bytes after receiving %d, want at most %d", sent, received, limit)
			}
		})
	})
}

// origins returns an Origin for each type of key that can sign streams: the types in the
// specification except DSA, for which package i2p has test vectors, and Ed25519 with a transient
// key.
func origins(t testing.TB) map[string]datagram.Origin {
	t.Helper()
	all := map[string]datagram.Origin{"offline": offlineOrigin(t, packetNow.Add(time.Hour))}
	for _, kind := range []i2p.SigType{i2p.SigEd25519, i2p.SigECDSAP256, i2p.SigECDSAP384, i2p.SigECDSAP521, i2p.SigRSA2048} {
		all[kind.String()] = newOrigin(t, kind)
	}
	return all
}

// A testSigner signs with a function and reports the given signature type.
type testSigner struct {
	kind i2p.SigType
	sign func(message []byte) ([]byte, error)
}

func (s testSigner) SigType() i2p.SigType                { return s.kind }
func (s testSigner) Sign(message []byte) ([]byte, error) { return s.sign(message) }

// newOrigin returns an Origin with new keys of the given type.
func newOrigin(t testing.TB, kind i2p.SigType) datagram.Origin {
	t.Helper()
	switch kind {
	case i2p.SigECDSAP256:
		return ecdsaOrigin(t, kind, elliptic.P256(), crypto.SHA256)
	case i2p.SigECDSAP384:
		return ecdsaOrigin(t, kind, elliptic.P384(), crypto.SHA384)
	case i2p.SigECDSAP521:
		return ecdsaOrigin(t, kind, elliptic.P521(), crypto.SHA512)
	case i2p.SigRSA2048:
		return rsaOrigin(t)
	}
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	return datagram.Origin{Destination: keys.Destination, Signer: keys}
}

// offlineOrigin returns an Origin whose transient key is valid until expires.
func offlineOrigin(t testing.TB, expires time.Time) datagram.Origin {
	t.Helper()
	origin, transient := newOrigin(t, i2p.SigEd25519), newOrigin(t, i2p.SigEd25519)
	offline, err := i2p.SignOffline(origin.Signer, transient.Destination.SigningKey(), expires)
	if err != nil {
		t.Fatal(err)
	}
	return datagram.Origin{Destination: origin.Destination, Signer: transient.Signer, Offline: offline}
}

func ecdsaOrigin(t testing.TB, kind i2p.SigType, curve elliptic.Curve, hash crypto.Hash) datagram.Origin {
	t.Helper()
	key, err := ecdsa.GenerateKey(curve, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	point, err := key.PublicKey.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	sign := func(message []byte) ([]byte, error) {
		r, s, err := ecdsa.Sign(rand.Reader, key, digest(hash, message))
		if err != nil {
			return nil, err
		}
		b := make([]byte, kind.SignatureSize())
		r.FillBytes(b[:len(b)/2])
		s.FillBytes(b[len(b)/2:])
		return b, nil
	}
	return datagram.Origin{Destination: destinationOf(t, kind, point[1:]), Signer: testSigner{kind, sign}}
}

func rsaOrigin(t testing.TB) datagram.Origin {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	sign := func(message []byte) ([]byte, error) {
		return rsa.SignPKCS1v15(nil, key, crypto.SHA256, digest(crypto.SHA256, message))
	}
	return datagram.Origin{
		Destination: destinationOf(t, i2p.SigRSA2048, key.N.Bytes()),
		Signer:      testSigner{i2p.SigRSA2048, sign},
	}
}

// destinationOf returns a Destination with the given public signing key. The part of the key that
// does not fit into the 128-byte field goes into the certificate.
func destinationOf(t testing.TB, kind i2p.SigType, public []byte) i2p.Destination {
	t.Helper()
	inField := min(len(public), 128)
	raw := append(make([]byte, 384-inField), public[:inField]...)
	excess := public[inField:]
	raw = append(raw, 5, byte((4+len(excess))>>8), byte(4+len(excess)), 0, byte(kind), 0, 0)
	dest, _, err := i2p.ParseDestination(append(raw, excess...))
	if err != nil {
		t.Fatal(err)
	}
	return dest
}

func digest(hash crypto.Hash, message []byte) []byte {
	h := hash.New()
	h.Write(message)
	return h.Sum(nil)
}
