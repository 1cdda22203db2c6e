package ratchet

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"
)

// valuesOf returns all that a process has stored.
func valuesOf(s *side) map[uint64][]byte {
	synctest.Wait()
	values, _ := s.store.Take()
	return values
}

// converse exchanges messages, and fails if a tag of the site is in tags already.
func converse(t *testing.T, visitor, site *side, n int, tags map[uint64]bool) {
	t.Helper()
	for range n {
		site.open(t, visitor.seal(t, 1, Options{}))
		reply := site.seal(t, 2, Options{})
		if tags[tagOf(reply)] {
			t.Fatalf("tag %x was used twice", tagOf(reply))
		}
		tags[tagOf(reply)] = true
		if !visitor.Expects(reply) {
			t.Fatal("the site's reply does not continue the session")
		}
		visitor.open(t, reply)
	}
}

func TestMerge(t *testing.T) {
	for name, test := range map[string]struct{ copied, later, newKeysAfter int }{
		"new handshake":       {0, 1, 0},
		"new session":         {0, 5, 0},
		"completed handshake": {1, 5, 0},
		"beyond the window":   {3, 300, 0},
		"new keys":            {3, 300, 40},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				visitor, tags := newSide(t, Config{NewKeysAfter: test.newKeysAfter}), map[uint64]bool{}
				deposed := newSide(t, Config{Store: NewCopyStore(nil), Owner: 1, InDoubt: func() bool { return true }})
				visitor.dial(t, deposed)
				converse(t, visitor, deposed, test.copied, tags)
				successor := *deposed
				successor.takeOver(t, valuesOf(deposed))
				converse(t, visitor, deposed, test.later, tags)

				for range 3 {
					successor.Merge(valuesOf(deposed))
					converse(t, visitor, &successor, 1, tags)
				}
				successor.takeOver(t, valuesOf(&successor))
				converse(t, visitor, &successor, 5, tags)
			})
		})
	}
}

func TestMergeAdmitsNoReplayAndRevivesNoSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		visitor, deposed := newSide(t, Config{}), newSide(t, Config{Store: NewCopyStore(nil), Owner: 1})
		successor := *deposed
		successor.takeOver(t, nil)
		visitor.dial(t, deposed)
		var seen [][]byte
		for range 3 {
			garlic := visitor.seal(t, 1, Options{})
			seen = append(seen, bytes.Clone(garlic))
			deposed.open(t, garlic)
			visitor.open(t, deposed.seal(t, 2, Options{}))
		}

		merged := successor.Merge(valuesOf(deposed))
		for i, garlic := range seen {
			if successor.Open(garlic, &successor.m) == nil {
				t.Errorf("message %d was opened again", i)
			}
		}
		merged[0].Forget()
		if again := successor.Merge(valuesOf(deposed)); len(again) != 0 {
			t.Error("a forgotten session was merged again, which would repeat its numbers")
		}
	})
}

func TestOwnerInDoubtRenewsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inDoubt := true
		visitor := newSide(t, Config{})
		site := newSide(t, Config{Store: NewCopyStore(nil), Owner: 1, NewKeysAfter: 5, InDoubt: func() bool { return inDoubt }})
		visitor.dial(t, site)
		converse(t, visitor, site, 20, map[uint64]bool{})
		time.Sleep(3 * time.Minute)
		if !visitor.Expects(site.seal(t, 1, Options{Renew: true})) || site.session.KeyChanges() != 0 {
			t.Error("an owner in doubt has started a handshake or changed its keys")
		}
		inDoubt = false
		if visitor.Expects(site.seal(t, 1, Options{})) {
			t.Error("a confirmed owner has not renewed a silent session")
		}
	})
}

// TestSilentPeerFollowsSuccessors checks that each successor starts where the peer listens, although
// the peer never answers a request for new keys.
func TestSilentPeerFollowsSuccessors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		visitor, site := newSide(t, Config{}), newSide(t, Config{Store: NewCopyStore(nil), Owner: 1})
		visitor.dial(t, site)
		converse(t, visitor, site, 3, map[uint64]bool{})
		for range lastShare - creatorShare {
			site.takeOver(t, valuesOf(site))
			for range 8 {
				visitor.open(t, site.seal(t, 1, Options{}))
			}
		}
	})
}
