package ratchet

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
)

// checkRoundTrip checks that saving, loading and saving again yields the same bytes.
func checkRoundTrip(t tester, s *Sessions) {
	t.Helper()
	for _, x := range s.All() {
		x.mu.Lock()
		saved := x.state(nil, chain{})
		x.mu.Unlock()
		loaded := &Session{sessions: &Sessions{owner: 2 * s.owner}}
		if err := loaded.load(saved, time.Now()); err != nil {
			t.Fatalf("load: %v", err)
		}
		if again := loaded.state(nil, chain{}); !bytes.Equal(saved, again) {
			t.Fatalf("state differs after a save and load; saved:\n%x\nreloaded:\n%x", saved, again)
		}
	}
}

// TestStateRoundTrip checks that session states round-trip. TestRestarts checks the same for states
// that arise over time and across restarts.
func TestStateRoundTrip(t *testing.T) {
	switches.SkipUnlessSlow(t)
	rapid.Check(t, func(t *rapid.T) {
		site := newSide(t, Config{Owner: rapid.Uint64Range(0, 1).Draw(t, "owner"), NewKeysAfter: 3, MaxNewPerSecond: 1 << 20})
		streams := parallelStreams(t, site, 3)
		for _, s := range streams {
			s.newKeysAfter = 4
			site.open(t, s.seal(t, 1, Options{}))
		}
		for range 16 {
			from, to := site, streams
			if i := rapid.IntRange(-2, 2).Draw(t, "sender"); i >= 0 {
				from, to = streams[i], []*side{site}
			}
			garlic := from.seal(t, 2, Options{End: rapid.IntRange(0, 20).Draw(t, "end") == 20})
			for _, s := range to {
				_ = s.Open(bytes.Clone(garlic), &s.m) // only one of the sides can open the message
			}
			checkRoundTrip(t, site.Sessions)
		}
	})
}

// TestZeroSecret checks that an all-zero secret, which anyone could use, never becomes usable:
// neither through restarts during a handshake, nor from a store that already contains zeros.
func TestZeroSecret(t *testing.T) {
	for name, damage := range map[string]func(*Session){
		"restarts":        func(*Session) {},
		"stored proposal": func(x *Session) { x.otherPairs[0].secret = [32]byte{} },
		"stored pair":     func(x *Session) { x.adopt(x.newPair([32]byte{}, false, time.Now())) },
	} {
		synctest.Test(t, func(t *testing.T) {
			var disk memory
			visitor, site := newSide(t, Config{}), newSide(t, Config{Store: &memoryStore{memory: &disk}})
			visitor.dial(t, site)
			for i := range uint32(2) {
				site.open(t, visitor.seal(t, i, Options{}))
				site.seal(t, i, Options{})
				damage(site.session)
				site.session.save(nil)
				site.restart(t, &disk)
			}
			stranger := newSide(t, Config{})
			stranger.dial(t, site)
			stranger.session.adopt(stranger.session.newPair([32]byte{}, true, time.Now()))
			if site.Open(stranger.seal(t, 9, Options{}), &site.m) == nil {
				t.Errorf("%s: opened a message sealed with the zero secret", name)
			}
		})
	}
}

func TestGuardsSurviveTakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, copy := NewCopyStore(nil), replica{}
		visitor, site, other := newSide(t, Config{}), newSide(t, Config{Store: store, Owner: 1}), newSide(t, Config{})
		completeHandshake(t, visitor, site)
		var first [][]byte
		for range 2*replayBatchSize + 1 {
			garlic, err := other.SealOnce(nil, site.signed, nil)
			if err == nil {
				err = site.Open(bytes.Clone(garlic), &site.m)
			}
			if err != nil {
				t.Fatal(err)
			}
			first = append(first, garlic)
		}
		synctest.Wait()
		copy.update(store)
		site.takeOver(t, copy)
		for _, garlic := range first {
			if err := site.Open(garlic, &site.m); err != ErrReplay {
				t.Fatalf("Open of a replayed first message = %v, want ErrReplay", err)
			}
		}
		other.signed.Keys = visitor.Keys()
		if _, err := site.To(other.signed); err == nil {
			t.Error("another Destination's LeaseSet with the visitor's key is accepted")
		}
	})
}

func TestExpiredOfflineSignature(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		early, late, holder := newSide(t, Config{}), newSide(t, Config{}), newSide(t, Config{})
		transient := newSide(t, Config{}).keys
		offline, err := i2p.SignOffline(holder.keys, transient.Destination.SigningKey(), time.Now().Add(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		holder.keys.Signing, holder.keys.Offline = transient.Signing, offline
		holder.publish(t)
		if completeHandshake(t, holder, early); early.session.LeaseSet() == nil {
			t.Fatal("a valid offline signature is rejected")
		}
		time.Sleep(2 * time.Minute)
		completeHandshake(t, holder, late)
		if _, err := late.To(holder.signed); err == nil || late.session.leaseSet != nil || early.session.LeaseSet() != nil {
			t.Error("an expired offline signature is accepted")
		}
	})
}
