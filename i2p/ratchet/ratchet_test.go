package ratchet

import (
	"bytes"
	"errors"
	"testing"

	"github.com/onelease/onelease/i2p"
)

// TestHandshake checks that a visitor can send several first messages and get several replies, and
// that both sides then switch to short messages.
func TestHandshake(t *testing.T) {
	for name, types := range map[string][]i2p.CryptoType{
		"default":     nil,
		"X25519":      {i2p.CryptoX25519},
		"ML-KEM-1024": {i2p.CryptoMLKEM1024},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := newSide(t, Config{}), newSide(t, Config{Types: types})
			if types != nil {
				a = newSide(t, Config{Types: append(types, i2p.CryptoMLKEM768)})
			}
			a.dial(t, b)
			first, second := a.seal(t, 1, Options{Token: 11}), a.seal(t, 2, Options{})
			copied := bytes.Clone(first)
			b.open(t, second)
			if m := b.open(t, first); m.LeaseSet != nil || b.session.LeaseSet() == nil || b.session.LeaseSet().Destination != a.keys.Destination {
				t.Errorf("session's LeaseSet = %v, repeated message's LeaseSet = %v; want the sender's and nil", b.session.LeaseSet(), m.LeaseSet)
			}
			copied[31] ^= 0xc0 // these bits are random
			if err := b.Open(copied, &b.m); !errors.Is(err, ErrReplay) {
				t.Errorf("Open of a replayed message = %v, want ErrReplay", err)
			}
			r1, r2, r3 := b.seal(t, 1, Options{}), b.seal(t, 2, Options{Token: 22}), b.seal(t, 3, Options{})
			if a.session.Ready() || !b.session.Due() {
				t.Error("before a reply arrived, the initiator is Ready or the responder is not Due")
			}
			if m := a.open(t, r2); len(m.Acked) != 1 || m.Acked[0] != 11 || !a.session.Ready() || !a.session.Due() {
				t.Errorf("after the reply: Acked = %v, Ready = %v, Due = %v; want [11], true, true", m.Acked, a.session.Ready(), a.session.Due())
			}
			a.open(t, r1)
			short := a.seal(t, 3, Options{})
			a.open(t, r3)
			if m := b.open(t, short); len(m.Acked) != 1 || m.Acked[0] != 22 {
				t.Errorf("the first short message acknowledges %v, want the reply that was chosen", m.Acked)
			}
			a.open(t, b.seal(t, 4, Options{})) // carries the newest LeaseSet
			b.open(t, a.seal(t, 4, Options{})) // acknowledges that LeaseSet
			if short = b.seal(t, 5, Options{}); len(short) > 150 {
				t.Errorf("message has %d bytes, want at most 150", len(short))
			}
			for i := uint32(1); i <= 4; i++ {
				if a.got[i] != 1 || b.got[i] != 1 {
					t.Errorf("clove %d was received %d and %d times, want once by each side", i, a.got[i], b.got[i])
				}
			}
		})
	}
}
