package ratchet

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/test/switches"
	_ "github.com/onelease/onelease/test/testkit/seeded"
)

// A replica is another machine's copy of a CopyStore.
type replica map[uint64][]byte

func (c replica) update(s *CopyStore) {
	for whole := false; !whole; {
		var changes map[uint64][]byte
		if changes, whole = s.Changes(1 << 10); len(changes) == 0 {
			return
		}
		for key, value := range changes {
			if c[key] = value; value == nil {
				delete(c, key)
			}
		}
	}
}

// takeOver starts a new process from the replica. The previous process is not stopped, and would
// continue if the routers let it.
func (s *side) takeOver(t tester, copy replica) *CopyStore {
	t.Helper()
	old := s.session
	store := NewCopyStore(copy)
	s.start(t, Config{Key: s.Sessions.key, Store: store, Owner: s.owner + 1})
	if old != nil {
		s.session = s.sessions[old.remote]
	}
	return store
}

// TestNextOwner checks that the peer can immediately open a new owner's messages, however young the
// session is and even if the last messages were not replicated. After one or two replies the new
// owner has its own tag set.
func TestNextOwner(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, messages := range []uint32{0, 1, 2, 3, 5, 8, 13, 40} {
		for _, late := range []uint32{0, 5} {
			synctest.Test(t, func(t *testing.T) {
				a, copy := newSide(t, Config{}), replica{}
				store := NewCopyStore(nil)
				b := newSide(t, Config{Store: store, Owner: 7})
				a.dial(t, b)
				b.open(t, a.seal(t, 1, Options{}))
				a.open(t, b.seal(t, 2, Options{}))
				b.open(t, a.seal(t, 3, Options{}))
				exchange := func(first, n uint32) {
					for i := range n {
						b.open(t, a.seal(t, first+i, Options{}))
						a.open(t, b.seal(t, first+i, Options{}))
					}
				}
				exchange(10, messages)
				synctest.Wait()
				copy.update(store)
				exchange(100, late)
				for owner := range uint32(5) {
					store = b.takeOver(t, copy)
					if b.session == nil || b.session.LeaseSet() == nil {
						t.Fatalf("after %d messages and a takeover, the session or its LeaseSet is missing", messages)
					}
					b.open(t, a.seal(t, 200+owner, Options{}))
					for i := range uint32(3) {
						a.open(t, b.seal(t, 1000*owner+200+i, Options{}))
					}
					// Every other tag set derives from the key of the previous one, which the
					// earlier process has. In that case it takes two replies.
					for i := range 1 + owner/2 {
						b.open(t, a.seal(t, 100*i+300+owner, Options{}))
						a.open(t, b.seal(t, 1000*owner+300+i, Options{}))
					}
					if p := b.session.pair; p == nil || p.out.share != creatorShare {
						t.Fatalf("after %d replicated messages, %d more and a reply, owner %d has pair %+v, want its own outbound tag set", messages, late, owner, p)
					}
					b.open(t, a.seal(t, 900+owner, Options{}))
					synctest.Wait()
					copy.update(store)
				}
			})
		}
	}
}

// TestOldCopies checks that no key and nonce are used twice, however old each process's replica is
// and even if earlier processes keep sending. It also checks that the peer and the last process can
// eventually open each other's messages.
func TestOldCopies(t *testing.T) {
	switches.SkipUnlessSlow(t)
	rapid.Check(t, func(r *rapid.T) {
		var stopped any // rapid ends a run with a panic, which must not leave the bubble
		synctest.Test(t, func(*testing.T) {
			defer func() { stopped = recover() }()
			oldCopies(r)
		})
		if stopped != nil {
			panic(stopped)
		}
	})
}

func oldCopies(t *rapid.T) {
	n := &network{tags: map[[tagSize]byte]bool{}, next: 2}
	a, copy := newSide(t, Config{}), replica{}
	store := NewCopyStore(nil)
	b := newSide(t, Config{Store: store, Owner: 1, StoreOnRequest: rapid.Bool().Draw(t, "on request")})
	a.newKeysAfter, b.newKeysAfter = 40, 30
	n.sides = [2]*side{a, b}
	a.dial(t, b)
	var before []*side   // the earlier processes
	var states []replica // of the earlier processes
	open := func(to int, garlic []byte) bool {
		s := n.sides[to]
		if s.Open(garlic, &s.m) != nil {
			return false // the message may have been for the previous process
		}
		s.record(t)
		return true
	}
	t.Repeat(map[string]func(*rapid.T){
		"send": func(t *rapid.T) {
			from := rapid.IntRange(0, 1).Draw(t, "from")
			for range rapid.IntRange(1, 10).Draw(t, "messages") {
				n.send(t, from, Options{})
			}
		},
		"send by an earlier process": func(t *rapid.T) {
			if len(before) == 0 {
				return
			}
			old := &network{sides: [2]*side{a, rapid.SampledFrom(before).Draw(t, "process")}, tags: n.tags, next: n.next}
			for range rapid.IntRange(1, 10).Draw(t, "messages") {
				old.send(t, 1, Options{})
			}
			n.next = old.next
		},
		"deliver": func(t *rapid.T) {
			to := rapid.IntRange(0, 1).Draw(t, "to")
			for range min(len(n.inFlight[to]), rapid.IntRange(1, 10).Draw(t, "messages")) {
				garlic := n.inFlight[to][0]
				n.inFlight[to] = n.inFlight[to][1:]
				if to == 1 && len(before) > 0 && rapid.Bool().Draw(t, "also to an earlier process") {
					old := rapid.SampledFrom(before).Draw(t, "process")
					// Two processes that reply to the same New Session message use the same tag,
					// but different keys.
					if in, _ := old.index.find(tagOf(garlic)); in != nil && old.Open(bytes.Clone(garlic), &old.m) == nil {
						old.session = old.m.Session
					}
				}
				open(to, garlic)
			}
		},
		"lose": func(t *rapid.T) { n.inFlight[rapid.IntRange(0, 1).Draw(t, "to")] = nil },
		"copy": func(*rapid.T) { copy.update(store) },
		"store": func(*rapid.T) {
			if b.session != nil {
				b.session.Store()
			}
		},
		"merge": func(t *rapid.T) {
			if len(before) == 0 {
				return
			}
			states = append(states, valuesOf(rapid.SampledFrom(before).Draw(t, "process")))
			for _, x := range b.Merge(states[rapid.IntRange(0, len(states)-1).Draw(t, "state")]) {
				b.session = x
			}
		},
		"take over": func(t *rapid.T) {
			old := *b
			before = append(before, &old)
			store = b.takeOver(t, copy)
			b.newKeysAfter = 30
		},
		"wait": func(t *rapid.T) {
			time.Sleep(time.Duration(rapid.IntRange(0, 100).Draw(t, "seconds")) * time.Second)
		},
	})
	n.inFlight = [2][][]byte{}
	b.dial(t, a)
	for from := range n.sides {
		for tries := 0; ; tries++ {
			n.send(t, from, Options{})
			if sent := n.inFlight[1-from]; len(sent) > 0 && open(1-from, sent[len(sent)-1]) {
				break
			}
			if tries == 15 {
				t.Fatalf("messages from side %d can no longer be opened", from)
			}
			time.Sleep(ackTimeout + time.Second)
		}
	}
}

// TestStoreOnRequest checks that a provisional session leaves no copy, and that one which is stored at any
// point of its life can be taken over.
func TestStoreOnRequest(t *testing.T) {
	for _, storedAfter := range []uint32{0, 1, 2, 40} {
		synctest.Test(t, func(t *testing.T) {
			a, store, copy := newSide(t, Config{}), NewCopyStore(nil), replica{}
			b := newSide(t, Config{Store: store, Owner: 7, StoreOnRequest: true})
			a.dial(t, b)
			b.open(t, a.seal(t, 1, Options{}))
			exchange := func(first, n uint32) {
				for i := range n {
					a.open(t, b.seal(t, first+i, Options{}))
					b.open(t, a.seal(t, first+i, Options{}))
				}
				synctest.Wait()
				copy.update(store)
			}
			exchange(10, storedAfter)
			for key := range copy {
				if number := key >> 2; number == b.session.number && key&3 != seenValue {
					t.Errorf("after %d exchanges, a provisional session has stored a value of kind %d", storedAfter, key&3)
				}
			}

			b.session.Store()
			exchange(100, 1-min(storedAfter, 1)) // completes the handshake
			b.takeOver(t, copy)
			if b.session == nil || b.session.LeaseSet() == nil {
				t.Fatalf("stored after %d exchanges: the successor lacks the session or its LeaseSet", storedAfter)
			}
			b.open(t, a.seal(t, 200, Options{}))
			a.open(t, b.seal(t, 201, Options{}))
		})
	}
}

func TestStoreOnRequestNeedsOwner(t *testing.T) {
	if _, err := New(Config{Store: NewCopyStore(nil), StoreOnRequest: true}); err == nil {
		t.Error("New accepts StoreOnRequest without Owner, which would repeat nonces")
	}
}

// TestTakeoversWithoutEarlyKeys checks that a visitor whose router ignores a successor's request for new keys
// can read every message of every successor. Each fourth one has no numbers left, and starts a session.
func TestTakeoversWithoutEarlyKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := NewCopyStore(nil)
		a, b := newSide(t, Config{RefuseEarlyKeys: true}), newSide(t, Config{Store: store, Owner: 1})
		completeHandshake(t, a, b)
		for takeovers := 1; takeovers <= 8; takeovers++ {
			synctest.Wait()
			values, _ := store.Take() // it never fails
			time.Sleep(20 * time.Second)
			store = b.takeOver(t, values)
			for i := range uint32(10) {
				b.open(t, a.seal(t, i, Options{}))
				a.open(t, b.seal(t, i, Options{}))
			}
			if got, want := b.session.pair.out.share, creatorShare+share(takeovers%4); got != want {
				t.Fatalf("share after %d takeovers = %d, want %d", takeovers, got, want)
			}
		}
	})
}

// TestBusySuccessorGetsNewKeys checks that a successor repeats its request until such a router accepts it.
func TestBusySuccessorGetsNewKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := NewCopyStore(nil)
		a, b := newSide(t, Config{RefuseEarlyKeys: true}), newSide(t, Config{Store: store, Owner: 1})
		completeHandshake(t, a, b)
		synctest.Wait()
		values, _ := store.Take() // it never fails
		b.takeOver(t, values)

		sent := uint32(0)
		for ; b.session.pair.out.share != creatorShare && sent < 1000; sent++ {
			a.open(t, b.seal(t, sent, Options{}))
			b.open(t, a.seal(t, sent, Options{}))
		}
		if want := uint32(1600/8 + 1); sent != want {
			t.Errorf("the successor had its own tag set after %d messages, want %d", sent, want)
		}
	})
}
