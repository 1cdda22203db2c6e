package streaming

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestReplayedSYN checks that a SYN and its data are accepted only from the session of the SYN's
// signer. Any site that Alice visits with an old i2pd obtains a SYN of hers that names no receiver,
// and could replay it.
func TestReplayedSYN(t *testing.T) {
	alice := newOrigin(t, i2p.SigEd25519)
	own, foreign, anonymous := Sender{Hash: alice.Destination.Hash()}, Sender{Hash: i2p.Hash{1}}, Sender{Anonymous: true}
	for name, test := range map[string]struct {
		syn, data Sender
		want      string
	}{
		"own session":     {own, own, "signed, unsigned"},
		"stock router":    {},
		"foreign session": {foreign, foreign, ""},
		"no session":      {anonymous, anonymous, ""},
		"foreign data":    {own, foreign, "signed, "},
		"anonymous data":  {own, anonymous, "signed, "},
	} {
		for _, order := range [][2]int{{0, 1}, {1, 0}} {
			synctest.Test(t, func(t *testing.T) {
				site := newUniformWire(1).add(t, Config{})
				ln, _ := site.Listen(0)
				syn, err := (&Packet{ReceiveID: 77, Flags: FlagSync | FlagFrom | FlagNoAck, Payload: []byte("signed, ")}).AppendSigned(nil, &alice)
				if err != nil {
					t.Fatal(err)
				}
				data := (&Packet{ReceiveID: 77, Seq: 1, Flags: FlagNoAck, Payload: []byte("unsigned")}).AppendTo(nil)
				for _, i := range order {
					site.Receive([]Inbound{{Data: syn, Sender: test.syn}, {Data: data, Sender: test.data}}[i])
				}
				time.AfterFunc(time.Minute, func() { site.Close() })
				var got []byte
				if conn, err := ln.Accept(); err == nil {
					got, _ = io.ReadAll(conn)
				}
				if string(got) != test.want {
					t.Errorf("%s, order %v: service read %q, want %q", name, order, got, test.want)
				}
			})
		}
	}
}

// TestFirstPacket checks that the first packet has the same resend delay as i2pd's.
func TestFirstPacket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUniformWire(1)
		w.drop = func(_ *end, p *Packet) bool {
			if p.Flags&FlagSync != 0 && p.ResendDelay != 9 {
				t.Errorf("SYN resend delay = %d, want 9", p.ResendDelay)
			}
			return false
		}
		connect(t, w.add(t, Config{}), w.add(t, Config{}))
	})
}

// TestSettleAfterPeerHasGone checks that Settle does not wait for a peer that has closed the
// stream. i2pd acknowledges nothing after its own CLOSE.
func TestSettleAfterPeerHasGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUniformWire(1)
		a, b := w.add(t, Config{}), w.add(t, Config{})
		visitor, served := connect(t, a, b)
		served.Write([]byte("page"))
		time.Sleep(time.Second)
		visitor.Close()
		time.Sleep(time.Second)
		w.set(func() { w.cut = true })
		if n := b.Unfinished(); n != 1 {
			t.Errorf("Unfinished before Close = %d, want 1", n)
		}
		served.Close()
		start := time.Now()
		b.Settle(context.Background())
		if took := time.Since(start); took > 0 || b.Unfinished() != 0 {
			t.Errorf("Settle took %v and left %d streams, want 0s and 0", took, b.Unfinished())
		}
	})
}
