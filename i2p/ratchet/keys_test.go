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
)

// keyOf is the key that a LeaseSet lists for a type.
func keyOf(ls *i2p.LeaseSet2, kind i2p.CryptoType) []byte {
	for _, key := range ls.Keys {
		if key.Type == kind {
			return key.Key
		}
	}
	return nil
}

// Two Destinations understand each other by each type that both offer, whoever begins, and
// whether their LeaseSets list a key for each type or one for all, as those of earlier versions.
// Each names itself by the key that its LeaseSet lists for the type: i2pd drops the LeaseSet, and
// with it the way back, if that is another.
func TestKeyOfEachType(t *testing.T) {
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
		for _, s := range []*side{a, b} {
			s.oneKey = rapid.Bool().Draw(t, "one key")
			s.publish(t)
		}
		a.dial(t, b)
		if b.oneKey && rapid.Bool().Draw(t, "b is upgraded") { // a has the old LeaseSet
			b.oneKey = false
			b.publish(t)
		}
		long := make([]byte, rapid.SampledFrom([]int{0, 3000}).Draw(t, "length")) // as an ML-KEM key has
		for i, begins := range []*side{a, b} {
			answers := []*side{b, a}[i]
			if begins.session == nil {
				t.Fatalf("side %d does not know the other", i)
			}
			for _, s := range []*side{begins, answers} { // the next message is the first of a session
				if s.session != nil {
					s.session.mu.Lock()
					s.session.end()
					s.session.mu.Unlock()
				}
			}
			garlic, err := begins.session.Seal(nil, []Clove{{Type: TypeData, Body: long}}, Options{})
			if err != nil {
				t.Fatal(err)
			}
			if err := answers.Open(garlic, &answers.m); err != nil {
				t.Fatalf("side %d begins by type %d: %v", i, begins.session.suite.kind, err)
			}
			answers.session = answers.m.Session
			if answers.session.LeaseSet() == nil {
				t.Fatalf("side %d is not known by its LeaseSet", i)
			}
			used := begins.session.suite.kind
			if static := begins.session.initiators[len(begins.session.initiators)-1].initiator.own.PublicKey().Bytes(); !bytes.Equal(static, keyOf(begins.signed, used)) {
				t.Fatalf("side %d begins by type %d with another key than its LeaseSet lists", i, used)
			}
			begins.open(t, answers.seal(t, 1, Options{}))
			answers.open(t, begins.seal(t, 2, Options{}))
			begins.open(t, answers.seal(t, 3, Options{}))
		}
	})
}

// A LeaseSet lists the types and keys as a site on i2pd does: type 6, then 4, each with its own.
// Config.Key, which earlier versions listed for both, is that of type 6.
func TestKeysAreListed(t *testing.T) {
	key, err := ecdh.X25519().NewPrivateKey(bytes.Repeat([]byte{1}, keySize))
	if err != nil {
		t.Fatal(err)
	}
	s, err := New(Config{Key: key})
	if err != nil {
		t.Fatal(err)
	}
	// All versions must derive the same, or visitors are lost in a cluster that has two of them.
	derived, err := hex.DecodeString("6f5fe1a8c5da5851de7a20598aefff3fa900ed8e361500d50bfde2a925247763")
	if err != nil {
		t.Fatal(err)
	}
	want := []i2p.EncryptionKey{{Type: i2p.CryptoMLKEM768, Key: key.PublicKey().Bytes()}, {Type: i2p.CryptoX25519, Key: derived}}
	if keys := s.Keys(); !reflect.DeepEqual(keys, want) {
		t.Errorf("keys %x, want %x", keys, want)
	}
	keys, err := EncryptionKeys(key, []i2p.CryptoType{i2p.CryptoMLKEM768, i2p.CryptoX25519})
	if err != nil || !reflect.DeepEqual(keys, want) {
		t.Errorf("EncryptionKeys: %x, %v, want what Keys returns", keys, err)
	}
}

// A site is upgraded whose LeaseSet listed one key for all types. A visitor's session goes on, and
// is begun anew by the old key for as long as it likes. Another visitor, which has the LeaseSet of
// before and reads type 4 only, is served until that must have ended.
func TestUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk memory
		visitor, site := newSide(t, Config{}), newSide(t, Config{Store: &memoryStore{memory: &disk}})
		site.oneKey = true
		site.publish(t)
		plain, late := newSide(t, Config{Types: []i2p.CryptoType{i2p.CryptoX25519}}), newSide(t, Config{Types: []i2p.CryptoType{i2p.CryptoX25519}})
		for _, v := range []*side{visitor, plain, late} {
			v.dial(t, site)
		}
		site.open(t, visitor.seal(t, 1, Options{}))
		visitor.open(t, site.seal(t, 1, Options{}))
		site.open(t, visitor.seal(t, 2, Options{}))
		synctest.Wait()

		site.oneKey = false
		site.restart(t, &disk)
		garlic := visitor.seal(t, 3, Options{})
		if len(garlic) > 1000 {
			t.Error("the visitor begins anew for no reason")
		}
		site.open(t, garlic)
		if m := visitor.open(t, site.seal(t, 3, Options{})); m.LeaseSet == nil {
			t.Error("the visitor does not get the new LeaseSet")
		}
		time.Sleep(i2p.MaxLeaseSetLife)
		site.open(t, plain.seal(t, 1, Options{}))
		plain.open(t, site.seal(t, 1, Options{}))

		time.Sleep(oneKeyGracePeriod - i2p.MaxLeaseSetLife + time.Second)
		site.open(t, visitor.seal(t, 4, Options{}))
		visitor.open(t, site.seal(t, 4, Options{}))
		if err := site.Open(late.seal(t, 1, Options{}), &site.m); !errors.Is(err, ErrUnknown) {
			t.Errorf("type 4 by the key of type 6, %v after the upgrade: %v, want ErrUnknown", oneKeyGracePeriod, err)
		}
		synctest.Wait()
	})
}

// A message that is too short for an ML-KEM key is tried with one key.
func TestShortJunk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSide(t, Config{MaxNewPerSecond: 50})
		time.Sleep(oneKeyGracePeriod)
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

// TestOneKeyIsRefusedAfterAnOrdinaryStart checks that a visitor cannot measure the start time by
// sending type 4 handshakes to the key of type 6.
func TestOneKeyIsRefusedAfterAnOrdinaryStart(t *testing.T) {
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
				t.Errorf("type 4 with the key of type 6 after a %s: err = %v, want ErrUnknown", when, err)
			}
			site.restart(t, &disk)
		}
		synctest.Wait()
	})
}
