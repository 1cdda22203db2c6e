package ratchet

import (
	"bytes"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
)

// keyOf returns the key that a LeaseSet lists for a type.
func keyOf(ls *i2p.LeaseSet2, kind i2p.CryptoType) []byte {
	for _, key := range ls.Keys {
		if key.Type == kind {
			return key.Key
		}
	}
	return nil
}

// TestKeyOfEachType checks that two Destinations can communicate with each type that both offer. It
// does not matter which side initiates, nor whether a LeaseSet lists one type or several.
// Each side must use the static key that its LeaseSet lists
// for the type, because i2pd otherwise drops the LeaseSet and cannot reply.
func TestKeyOfEachType(t *testing.T) {
	switches.SkipUnlessSlow(t)
	rapid.Check(t, func(t *rapid.T) {
		offers := rapid.SampledFrom([][]i2p.CryptoType{
			nil, {i2p.CryptoX25519, i2p.CryptoMLKEM768}, {i2p.CryptoMLKEM1024, i2p.CryptoMLKEM768, i2p.CryptoX25519},
			{i2p.CryptoX25519, i2p.CryptoMLKEM768, i2p.CryptoMLKEM1024},
		})
		one := rapid.SampledFrom([]i2p.CryptoType{i2p.CryptoX25519, i2p.CryptoMLKEM768})
		a := newSide(t, Config{Types: offers.Draw(t, "types of a")})
		b := newSide(t, Config{Types: offers.Draw(t, "types of b")})
		if rapid.Bool().Draw(t, "b offers one type") {
			b = newSide(t, Config{Types: []i2p.CryptoType{one.Draw(t, "type of b")}})
		}
		a.dial(t, b)
		long := make([]byte, rapid.SampledFrom([]int{0, 3000}).Draw(t, "length")) // long enough to hold an ML-KEM key
		for i, initiator := range []*side{a, b} {
			responder := []*side{b, a}[i]
			if initiator.session == nil {
				t.Fatalf("side %d has no session with the other side", i)
			}
			for _, s := range []*side{initiator, responder} { // make the next message start a new session
				if s.session != nil {
					s.session.mu.Lock()
					s.session.end()
					s.session.mu.Unlock()
				}
			}
			garlic, err := initiator.session.Seal(nil, []Clove{{Type: TypeData, Body: long}}, Options{})
			if err != nil {
				t.Fatal(err)
			}
			if err := responder.Open(garlic, &responder.m); err != nil {
				t.Fatalf("Open of side %d's first message with type %d: %v", i, initiator.session.suite.cryptoType, err)
			}
			responder.session = responder.m.Session
			if responder.session.LeaseSet() == nil {
				t.Fatalf("the responder has no LeaseSet for side %d", i)
			}
			used := initiator.session.suite.cryptoType
			if static := initiator.session.initiators[len(initiator.session.initiators)-1].initiator.staticKey.PublicKey().Bytes(); !bytes.Equal(static, keyOf(initiator.signed, used)) {
				t.Fatalf("side %d initiates type %d with a key that its LeaseSet does not list", i, used)
			}
			initiator.open(t, responder.seal(t, 1, Options{}))
			responder.open(t, initiator.seal(t, 2, Options{}))
			initiator.open(t, responder.seal(t, 3, Options{}))
		}
	})
}

// TestKeysAreListed checks that a LeaseSet lists types and keys as a site on i2pd does: type 6,
// then type 4, each with its own key. Config.Key is the
// key of type 6.
func TestKeysAreListed(t *testing.T) {
	key, err := ecdh.X25519().NewPrivateKey(bytes.Repeat([]byte{1}, keySize))
	if err != nil {
		t.Fatal(err)
	}
	s, err := New(Config{Key: key})
	if err != nil {
		t.Fatal(err)
	}
	// All versions must derive the same key, or a cluster with mixed versions loses visitors.
	derived, err := hex.DecodeString("6f5fe1a8c5da5851de7a20598aefff3fa900ed8e361500d50bfde2a925247763")
	if err != nil {
		t.Fatal(err)
	}
	want := []i2p.EncryptionKey{{Type: i2p.CryptoMLKEM768, Key: key.PublicKey().Bytes()}, {Type: i2p.CryptoX25519, Key: derived}}
	if keys := s.Keys(); !reflect.DeepEqual(keys, want) {
		t.Errorf("Keys = %x, want %x", keys, want)
	}
	keys, err := EncryptionKeys(key, []i2p.CryptoType{i2p.CryptoMLKEM768, i2p.CryptoX25519})
	if err != nil || !reflect.DeepEqual(keys, want) {
		t.Errorf("EncryptionKeys = %x, %v; want the same as Keys", keys, err)
	}
}

// TestShortJunk checks that a message that is too short for an ML-KEM key is tried with only one
// key.
func TestShortJunk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSide(t, Config{MaxNewPerSecond: 50})
		time.Sleep(time.Minute)
		tried, junk := 0, make([]byte, 1000)
		for range 100 {
			rand.Read(junk)
			if err := s.Open(junk, &s.m); errors.Is(err, ErrUnknown) {
				tried++
			}
		}
		if tried != 50 {
			t.Errorf("%d of 100 short messages were tried, want 50", tried)
		}
	})
}

// TestKeyOfAnotherTypeIsRefused sends type 4 handshakes to the key of type 6, which i2pd would refuse too.
func TestKeyOfAnotherTypeIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk memory
		site := newSide(t, Config{Store: &memoryStore{memory: &disk}})
		friend, prober := newSide(t, Config{}), newSide(t, Config{Types: []i2p.CryptoType{i2p.CryptoX25519}})
		friend.dial(t, site)
		site.open(t, friend.seal(t, 1, Options{}))
		friend.open(t, site.seal(t, 1, Options{}))
		synctest.Wait()

		forged := newSide(t, Config{Key: site.key})
		forged.oneKey = true
		forged.publish(t)
		prober.dial(t, forged)
		for _, when := range []string{"start", "restart"} {
			if err := site.Open(prober.seal(t, 1, Options{}), &site.m); !errors.Is(err, ErrUnknown) {
				t.Errorf("Open of a type 4 handshake to the type 6 key after a %s = %v, want ErrUnknown", when, err)
			}
			site.restart(t, &disk)
		}
		synctest.Wait()
	})
}
