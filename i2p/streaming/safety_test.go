package streaming

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
)

// A forger builds packets by hand, with its own Origin.
type forger struct {
	t      *testing.T
	origin datagram.Origin
	target *end
	remote *Remote
}

func newForger(t *testing.T, target *end) *forger {
	origin := newOrigin(t, i2p.SigEd25519)
	return &forger{t, origin, target, NewRemote(origin.Destination)}
}

// sign returns the signed packet.
func (f *forger) sign(p Packet) []byte {
	f.t.Helper()
	b, err := p.AppendSigned(nil, &f.origin)
	if err != nil {
		f.t.Fatal(err)
	}
	return b
}

// syn returns a SYN with the given ID and the receiver's hash.
func (f *forger) syn(id uint32) Packet {
	return Packet{ReceiveID: id, Flags: FlagSync | FlagFrom | FlagNoAck, NACKs: f.target.remote.Hash[:]}
}

func (f *forger) receive(b []byte, via any) bool {
	return f.target.Receive(Inbound{Data: b, FromPort: 7, ToPort: 80, Via: via})
}

// listening returns a Stack that listens on port 80, and its wire.
func listening(t *testing.T, cfg Config) (*wire, *end) {
	t.Helper()
	w := newUniformWire(9)
	e := w.add(t, cfg)
	ln, err := e.Listen(80)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return w, e
}

// TestSYNComesAgain checks that a SYN that arrives twice, or again after the stream has ended,
// opens only one stream, and that the reply is retransmitted.
func TestSYNComesAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, e := listening(t, Config{})
		f := newForger(t, e)
		syn := f.sign(f.syn(77))
		if !f.receive(syn, "one") || !f.receive(syn, "two") {
			t.Error("Receive did not claim a SYN")
		}
		if s := e.Stats(); s.Accepted != 1 || s.Open != 1 || e.count != 1 {
			t.Errorf("stats = %+v, %d packets sent; want one stream and one packet", s, e.count)
		}
		if !slices.Equal(e.vias, []any{"one", "two"}) {
			t.Errorf("Heard was called with %v, want [one two]", e.vias)
		}
		time.Sleep(time.Second)
		f.receive(syn, "two")
		if e.count != 2 {
			t.Errorf("%d packets sent, want the SYN reply twice", e.count)
		}
		e.streamsWith(f.remote.Hash)[0].Reset()
		f.receive(syn, "one")
		if s := e.Stats(); s.Accepted != 1 || s.Open != 0 {
			t.Errorf("stats after a late SYN = %+v, want no new stream", s)
		}
	})
}

// TestUnsignedSYN checks that a SYN that is not properly signed, or is addressed to another
// Destination, opens no stream and gets no reply.
func TestUnsignedSYN(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, e := listening(t, Config{})
		f := newForger(t, e)
		plain := f.syn(1)
		plain.From = f.origin.Destination.Bytes()
		bad := f.sign(f.syn(2))
		bad[len(bad)-1] ^= 1
		other := f.syn(3)
		other.NACKs = f.remote.Hash[:]
		noSender := f.syn(4)
		noSender.Flags = FlagSync | FlagNoAck
		for name, b := range map[string][]byte{
			"unsigned": plain.AppendTo(nil), "wrongly signed": bad, "for another Destination": f.sign(other), "without a sender": f.sign(noSender),
		} {
			f.receive(b, nil)
			if s := e.Stats(); s.Accepted != 0 || e.count != 0 || len(e.vias) != 0 {
				t.Errorf("SYN %s: stats = %+v, %d packets sent, Heard calls %v; want no stream, packets or calls", name, s, e.count, e.vias)
			}
		}
		if s := e.Stats(); s.Unsigned != 4 {
			t.Errorf("stats = %+v, want Unsigned 4", s)
		}
	})
}

func TestUnsignedEnds(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		f := newForger(t, b)
		for _, flags := range []Flags{FlagClose, FlagReset} {
			p := Packet{SendID: accepted.id, ReceiveID: accepted.remoteID, Seq: 1, Flags: flags}
			f.receive(p.AppendTo(nil), nil)
			f.receive(f.sign(p), nil) // signed by the wrong key
		}
		if s := b.Stats(); s.Unsigned != 4 || s.Open != 1 {
			t.Errorf("stats = %+v, want Unsigned 4 and Open 1", s)
		}
		// A wrong ID is not accepted either.
		f.receive((&Packet{SendID: accepted.id, ReceiveID: 1, Seq: 1, Payload: []byte("forged")}).AppendTo(nil), nil)
		dialled.Write([]byte("true"))
		dialled.CloseWrite()
		if got, err := io.ReadAll(accepted); string(got) != "true" || err != nil {
			t.Errorf("ReadAll = %q, %v; want \"true\"", got, err)
		}
	})
}

func TestOfflineSignature(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUniformWire(2)
		a := w.add(t, Config{Origin: offlineOrigin(t, time.Now().Add(time.Hour))})
		b := w.add(t, Config{Origin: offlineOrigin(t, time.Now().Add(time.Hour))})
		dialled, accepted := connect(t, a, b)
		transfer(t, dialled, accepted, 1, 1000)
		transfer(t, accepted, dialled, 2, 1000)
		time.Sleep(time.Second)
		if s := b.Stats(); s.Open != 0 || s.Unsigned != 0 {
			t.Errorf("stats = %+v, want Open 0 and Unsigned 0", s)
		}
		expired := w.add(t, Config{Origin: offlineOrigin(t, time.Now().Add(-time.Hour))})
		expired.Listen(80)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if _, err := a.Dial(ctx, expired.remote, 0, 80); err == nil {
			t.Error("Dial to a remote with an expired delegation succeeded, want an error")
		}
	})
}

// TestNoAmplification checks that a peer that may not have requested a stream is not sent more data
// than it has sent.
func TestNoAmplification(t *testing.T) {
	for _, c := range []struct {
		name      string
		port      uint16
		packet    func(f *forger, i int) []byte
		maxFactor int // maximum ratio of bytes sent to bytes received
	}{
		{"SYNs to a closed port", 81, func(f *forger, i int) []byte { return f.sign(f.syn(uint32(1 + i))) }, 1},
		{"SYNs without the receiver's hash", 80, func(f *forger, i int) []byte {
			p := f.syn(uint32(1 + i))
			p.NACKs = nil
			return f.sign(p)
		}, maxSyncs},
		{"pings", 80, func(f *forger, i int) []byte {
			return f.sign(Packet{SendID: uint32(1 + i), Flags: FlagEcho | FlagFrom})
		}, 1},
		{"data of unknown streams", 80, func(f *forger, i int) []byte {
			return (&Packet{SendID: uint32(1 + i), ReceiveID: 2, Seq: 3, Payload: []byte("x")}).AppendTo(nil)
		}, 0},
		{"eager data", 80, func(f *forger, i int) []byte {
			return (&Packet{ReceiveID: uint32(1 + i), Seq: 3, Payload: []byte("x")}).AppendTo(nil)
		}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, e := listening(t, Config{})
				f := newForger(t, e)
				received := 0
				for i := range 100 {
					b := c.packet(f, i)
					received += len(b)
					e.Receive(Inbound{Data: b, ToPort: c.port})
				}
				for _, st := range e.streamsWith(f.remote.Hash) {
					st.Write(make([]byte, 100<<10)) // the application has a lot to send
				}
				time.Sleep(time.Hour)
				if sent := e.sentBytes(); sent > c.maxFactor*(received+received/50) {
					t.Errorf("sent %d bytes after receiving %d, want at most %d times as many", sent, received, c.maxFactor)
				}
				if n := e.Stats().Open; n != 0 {
					t.Errorf("%d streams are still open, want 0", n)
				}
			})
		})
	}
}
