package ratchet

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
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

func TestIdlePeerGetsHandshakeOnlyIfStranded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		visitor, site := newSide(t, Config{}), newSide(t, Config{Store: NewCopyStore(nil), Owner: 1})
		visitor.dial(t, site)
		converse(t, visitor, site, 3, map[uint64]bool{})
		startsHandshake := func() bool {
			time.Sleep(2 * ackTimeout)
			garlic, err := site.session.Seal(nil, nil, Options{LeaseSet: true, Idle: true})
			if err != nil {
				return false
			}
			defer visitor.open(t, garlic)
			return !visitor.Expects(garlic)
		}
		for owner := range 5 { // the last ones have no message numbers
			site.takeOver(t, valuesOf(site))
			for range 2 {
				if startsHandshake() {
					t.Fatalf("successor %d has started a handshake, although the leases are the same", owner)
				}
			}
		}
		site.noteLeases([]i2p.Lease{{Tunnel: 8}})
		if !startsHandshake() {
			t.Error("no handshake, although all leases have changed")
		}
	})
}

// TestSuccessorNotifiesIdlePeer lets a visitor load a large page and two small ones, which are not stored,
// and then rest. Each successor must continue its session, with message numbers of its own.
func TestSuccessorNotifiesIdlePeer(t *testing.T) {
	for _, rest := range []time.Duration{time.Minute, 3 * time.Minute, 9 * time.Minute} {
		t.Run(rest.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				likeJava := Config{InDoubt: func() bool { return true }} // it starts no handshake after a pause
				visitor, site := newSide(t, likeJava), newSide(t, Config{Store: NewCopyStore(nil), Owner: 1})
				time.Sleep(time.Minute)
				visitor.dial(t, site)
				tags := map[uint64]bool{}
				converse(t, visitor, site, 300, tags)
				for range 2 {
					time.Sleep(3 * time.Minute)
					converse(t, visitor, site, 3, tags)
				}
				time.Sleep(rest)

				copied := valuesOf(site)
				for successor := range lastShare - creatorShare {
					site.takeOver(t, copied)
					notice, err := site.session.Seal(nil, nil, Options{LeaseSet: true, Idle: true})
					if err != nil {
						t.Fatalf("Seal of the notice of successor %d: %v", successor, err)
					}
					if !visitor.Expects(notice) { // it expects no tag twice
						t.Fatalf("the notice of successor %d does not continue the visitor's session", successor)
					}
					visitor.open(t, notice)
				}
			})
		})
	}
}

// TestSuccessorCompletesRenewal gives the same reply to a process and to its successors.
func TestSuccessorCompletesRenewal(t *testing.T) {
	for _, how := range []string{"file", "copy", "merge"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				config := Config{Store: NewCopyStore(nil), Owner: 1}
				if how == "file" {
					config.Owner = 0
				}
				visitor, site, tags := newSide(t, Config{}), newSide(t, config), map[uint64]bool{}
				visitor.dial(t, site)
				converse(t, visitor, site, 3, tags)
				earlier := valuesOf(site)
				time.Sleep(time.Minute)
				visitor.open(t, site.seal(t, 1, Options{Renew: true}))
				reply := visitor.seal(t, 1, Options{})

				successor := *site
				config.Key = site.key
				switch how {
				case "file":
					successor.start(t, config)
				case "copy":
					successor.takeOver(t, valuesOf(site))
				case "merge":
					successor.takeOver(t, earlier)
					successor.Merge(valuesOf(site))
				}
				if how != "file" { // nothing locks it out
					site.open(t, bytes.Clone(reply))
					for range 20 {
						tags[tagOf(site.seal(t, 2, Options{}))] = true
					}
				}
				successor.open(t, bytes.Clone(reply))
				converse(t, visitor, &successor, 5, tags)

				if how == "file" {
					synctest.Wait()
					successor.start(t, config)
				}
				if successor.Open(reply, &successor.m) == nil {
					t.Error("the reply was opened again, which would repeat the pair's numbers")
				}
			})
		})
	}
}

// TestMergeNeverMovesSendingBack checks that a successor does not return to the position of the state that it has
// started from.
func TestMergeNeverMovesSendingBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, tags := newRecording(t), map[uint64]bool{}
		r.exchange(3)
		inherited := valuesOf(r.site)
		r.site.takeOver(t, inherited)
		for range 3 {
			for range 3 {
				tag := tagOf(r.site.seal(t, 1, Options{}))
				if tags[tag] {
					t.Fatalf("tag %x was used twice", tag)
				}
				tags[tag] = true
			}
			r.site.Merge(inherited)
		}
	})
}

// TestDerivedTagSetIsClaimed completes a key exchange that the predecessor has begun, and may complete too. If a
// merge then brings the resulting tag set, the successor must not start on it again.
func TestDerivedTagSetIsClaimed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecording(t)
		r.exchange(3)
		r.site.newKeysAfter = 1
		r.reply(Options{}) // requests new keys
		deposed, successor := r.site, *r.site
		successor.takeOver(t, valuesOf(deposed))
		answer := r.visitor.seal(t, 1, Options{})
		successor.open(t, bytes.Clone(answer))

		out := successor.session.pair.out
		if out.id != 1 || out.share != nextShare {
			t.Fatalf("the successor sends on tag set %d with share %d, want the first successor's share of set 1", out.id, out.share)
		}
		if successor.claim(&outbound{root: out.root, share: out.share}) {
			t.Error("the tag set can be claimed again, so a merge could repeat its numbers")
		}
	})
}

// TestLaterCreatorsAreRefused checks that no process uses a state whose creator does not precede it, since two
// processes would then have the same share.
func TestLaterCreatorsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		visitor, site := newSide(t, Config{}), newSide(t, Config{Store: NewCopyStore(nil), Owner: 5})
		visitor.dial(t, site)
		converse(t, visitor, site, 3, map[uint64]bool{})
		values := valuesOf(site)
		for owner, want := range map[uint64]int{4: 0, 5: 0, 6: 1} {
			loading := newSide(t, Config{Key: site.key, Store: NewCopyStore(values), Owner: owner})
			merging := newSide(t, Config{Key: site.key, Store: NewCopyStore(nil), Owner: owner})
			if loaded, merged := loading.Len(), len(merging.Merge(values)); loaded != want || merged != want {
				t.Errorf("owner %d has loaded %d and merged %d sessions of owner 5, want %d", owner, loaded, merged, want)
			}
		}
	})
}

// TestPairOfInheritedHandshakeIsClaimed is like TestDerivedTagSetIsClaimed, for the pair that a reply creates.
func TestPairOfInheritedHandshakeIsClaimed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecording(t)
		r.exchange(3)
		time.Sleep(time.Minute)
		r.reply(Options{Renew: true})
		r.site.takeOver(t, valuesOf(r.site))
		r.request(Options{})

		p := r.site.session.pair
		if !p.initiated || p.out.share != nextShare {
			t.Fatalf("current pair = %+v, want that of the handshake, with the first successor's share", p)
		}
		if r.site.claim(&outbound{root: p.out.root, share: p.out.share}) {
			t.Error("the tag set can be claimed again, so a merge could repeat its numbers")
		}
	})
}
