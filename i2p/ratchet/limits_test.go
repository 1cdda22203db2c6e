package ratchet

import (
	"crypto/rand"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestFlood checks that existing sessions lose no messages while junk and a crowd of new peers are
// being refused.
func TestFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := established(t, Config{MaxSessions: 40, MaxNewPerSecond: 50})
		refused, junk := 0, make([]byte, 1500)
		for i := range uint32(400) {
			rand.Read(junk)
			if err := b.Open(junk, &b.m); errors.Is(err, ErrBusy) {
				refused++
			} else if !errors.Is(err, ErrUnknown) {
				t.Fatalf("Open of junk = %v, want ErrUnknown or ErrBusy", err)
			}
			b.open(t, a.seal(t, 100+i, Options{}))
			a.open(t, b.seal(t, 100+i, Options{}))
		}
		if refused < 370 {
			t.Errorf("%d of a burst of 400 messages were refused, want only 25 tried, each with both keys", refused)
		}
		time.Sleep(time.Second)
		for i := range uint32(100) {
			c := newSide(t, Config{})
			c.dial(t, b)
			if err := b.Open(c.seal(t, i, Options{}), &b.m); err != nil && !errors.Is(err, ErrBusy) {
				t.Fatalf("Open from a new peer = %v, want nil or ErrBusy", err)
			}
			time.Sleep(30 * time.Millisecond)
		}
		if n := len(b.All()); n > 40 {
			t.Errorf("%d sessions exist after 100 new peers, want at most MaxSessions (40)", n)
		}
		b.open(t, a.seal(t, 1000, Options{}))
		a.open(t, b.seal(t, 1000, Options{}))
		synctest.Wait()
	})
}

// TestIdleSession checks that an idle session first shrinks its tag window, and then expires.
func TestIdleSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := established(t, Config{})
		for i := range uint32(1000) {
			b.open(t, a.seal(t, i+10, Options{}))
			if i%100 == 0 {
				a.open(t, b.seal(t, i+10, Options{}))
			}
		}
		if tags := b.index.size(); tags < 500 {
			t.Errorf("%d tags after 1,000 messages, want a window of at least 500", tags)
		}
		time.Sleep(idleAfter + 2*sweepInterval)
		if tags := b.index.size(); tags > idleWindow+2*firstWindow {
			t.Errorf("%d tags for an idle session, want about %d", tags, idleWindow)
		}
		for range 100 { // these messages are lost
			a.seal(t, 1, Options{})
		}
		b.open(t, a.seal(t, 2000, Options{}))
		if tags := b.index.size(); tags < 500 {
			t.Errorf("%d tags after the peer returned, want the whole window", tags)
		}
		time.Sleep(idleTimeout + 2*sweepInterval)
		if tags, sessions := b.index.size(), len(b.All()); tags > 0 || sessions > 0 {
			t.Errorf("%d tags and %d sessions are left after %v, want none", tags, sessions, idleTimeout)
		}
		b.open(t, a.seal(t, 2001, Options{})) // starts a new session
		a.open(t, b.seal(t, 2001, Options{}))
	})
}

// TestLeaseSetIsRepeated checks that the local LeaseSet is bundled until the peer acknowledges it,
// but not with every message.
func TestLeaseSetIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := established(t, Config{})
		a.open(t, b.seal(t, 3, Options{}))
		b.open(t, a.seal(t, 3, Options{}))
		bundled := func(o Options) bool {
			t.Helper()
			garlic := b.seal(t, 0, o)
			return len(garlic) > 500
		}
		if bundled(Options{LeaseSet: true}) {
			t.Error("bundled a LeaseSet that the peer already has")
		}
		b.publish(t)
		if !bundled(Options{}) || bundled(Options{}) || !bundled(Options{LeaseSet: true}) {
			t.Error("the new LeaseSet was bundled with the wrong messages, want it bundled once, and again when Options.LeaseSet is set")
		}
		time.Sleep(leaseSetAckTimeout + time.Second)
		garlic := b.seal(t, 4, Options{Token: 5})
		if m := a.open(t, garlic); m.LeaseSet == nil || !m.LeaseSet.Published.Equal(b.signed.Published) {
			t.Errorf("bundled LeaseSet = %v, want the new one again, since it was not acknowledged", m.LeaseSet)
		}
		if !a.session.Due() || b.session.Told() {
			t.Errorf("before the acknowledgement: Due = %v, Told = %v; want true, false", a.session.Due(), b.session.Told())
		}
		if m := b.open(t, a.seal(t, 4, Options{})); len(m.Acked) != 1 || m.Acked[0] != 5 || !b.session.Told() {
			t.Errorf("Acked = %v, want [5] and Told", m.Acked)
		}
		time.Sleep(leaseSetAckTimeout + time.Second)
		if bundled(Options{}) {
			t.Error("bundled an acknowledged LeaseSet again")
		}
	})
}

// TestRemoteBeginsAnew checks that communication resumes with the next message in either direction
// after a peer has terminated or lost its session.
func TestRemoteBeginsAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := established(t, Config{})
		if m := b.open(t, a.seal(t, 5, Options{End: true})); !m.Ended {
			t.Error("Ended = false for a message sealed with End, want true")
		}
		a.open(t, b.seal(t, 5, Options{}))
		b.open(t, a.seal(t, 6, Options{}))

		time.Sleep(siblingAge + time.Second)
		a.start(t, Config{Key: a.key}) // without a store
		a.dial(t, b)
		b.open(t, a.seal(t, 7, Options{}))
		a.open(t, b.seal(t, 7, Options{}))
		b.open(t, a.seal(t, 8, Options{}))
		a.open(t, b.seal(t, 8, Options{}))

		time.Sleep(minSilenceAge + time.Second)
		b.start(t, Config{Key: b.key})
		if err := b.Open(a.seal(t, 9, Options{}), &b.m); err != nil {
			t.Errorf("Open after %v of silence = %v, want a message that a process without the session can open", minSilenceAge, err)
		}
	})
}

func TestSealOnce(t *testing.T) {
	a, b := newSide(t, Config{}), newSide(t, Config{})
	garlic, err := a.SealOnce(nil, b.signed, clove(1))
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Open(garlic, &b.m); err != nil || b.m.Session != nil || len(b.m.Cloves) != 1 {
		t.Errorf("Open = %v with session %v and %d cloves, want nil, no session and 1 clove", err, b.m.Session, len(b.m.Cloves))
	}
	b.signed.Keys = []i2p.EncryptionKey{{Type: i2p.CryptoElGamal, Key: make([]byte, 256)}}
	if _, err := a.SealOnce(nil, b.signed, nil); !errors.Is(err, ErrNoKey) {
		t.Errorf("SealOnce to an ElGamal-only Destination = %v, want ErrNoKey", err)
	}
	if _, err := a.To(b.signed); !errors.Is(err, ErrNoKey) {
		t.Errorf("To an ElGamal-only Destination = %v, want ErrNoKey", err)
	}
}

// TestForeignLeaseSet checks that a bundled LeaseSet is accepted only if it has the key of the
// session that carries it.
func TestForeignLeaseSet(t *testing.T) {
	a, b := established(t, Config{})
	c := newSide(t, Config{})
	garlic, err := a.session.Seal(nil, []Clove{{Type: TypeDatabaseStore, Body: c.leaseSet.Load().store}}, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if m := b.open(t, garlic); m.LeaseSet != nil || b.session.LeaseSet().Destination != a.keys.Destination {
		t.Error("another Destination's LeaseSet was accepted as the peer's")
	}
}

// TestLostInARow checks recovery after so many consecutive losses that the peer can no longer open
// any message, although it keeps sending. The peer must be reached again soon, and sooner by a
// message that has to carry a LeaseSet.
func TestLostInARow(t *testing.T) {
	for _, test := range []struct {
		options Options
		within  time.Duration
	}{{Options{}, ackTimeout + 2*renewInterval}, {Options{LeaseSet: true}, urgentAckTimeout + 2*renewInterval}} {
		synctest.Test(t, func(t *testing.T) {
			a, b := established(t, Config{})
			for i := range uint32(50) {
				b.open(t, a.seal(t, 100+i, Options{}))
				a.open(t, b.seal(t, 100+i, Options{}))
			}
			for i := range uint32(2 * maxWindow) {
				a.seal(t, i, Options{})
			}
			began := time.Now()
			for i := uint32(1000); b.got[i-1] == 0; i++ {
				if time.Since(began) > test.within {
					t.Fatalf("the peer still cannot open messages %v after the loss, want at most %v", time.Since(began), test.within)
				}
				time.Sleep(250 * time.Millisecond)
				b.session.unacked = unackedState{} // i2pd does not track this
				a.open(t, b.seal(t, i, Options{}))
				if garlic := a.seal(t, i, test.options); b.Open(garlic, &b.m) == nil {
					b.record(t)
				}
			}
		})
	}
}

// TestPadding checks that a padding-only message has the requested size, and is acknowledged.
func TestPadding(t *testing.T) {
	a, b := established(t, Config{})
	garlic, err := a.session.Seal(nil, nil, Options{Token: 7, Padding: 12_000})
	if err != nil || len(garlic) < 12_000 || len(garlic) > 12_100 {
		t.Fatalf("Seal returned %d bytes, error %v; want 12000 to 12100 bytes", len(garlic), err)
	}
	if m := b.open(t, garlic); len(m.Cloves) != 0 {
		t.Errorf("a padding-only message has %d cloves, want 0", len(m.Cloves))
	}
	if m := a.open(t, b.sealEmpty(t)); !slices.Contains(m.Acked, 7) {
		t.Errorf("Acked = %v, want it to contain 7", m.Acked)
	}
	if _, err := a.session.Seal(nil, nil, Options{Padding: 65_535}); err == nil {
		t.Error("Seal of a message too large for a tunnel succeeded, want an error")
	}
}

// size returns the number of tags.
func (x *tagIndex) size() int {
	n := 0
	for i := range x.shards {
		shard := &x.shards[i]
		shard.mu.Lock()
		n += len(shard.tags)
		shard.mu.Unlock()
	}
	return n
}
