package ratchet

import (
	"bytes"
	"encoding/binary"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/test/switches"
)

// A recording is a conversation in which somebody keeps every message to the site.
type recording struct {
	t             *testing.T
	visitor, site *side
	opened        [][]byte
}

func newRecording(t *testing.T) *recording {
	r := &recording{t: t, visitor: newSide(t, Config{}), site: newSide(t, Config{Store: NewCopyStore(nil), Owner: 1})}
	r.visitor.dial(t, r.site)
	return r
}

func (r *recording) request(o Options) {
	r.t.Helper()
	garlic := r.visitor.seal(r.t, 1, o)
	r.opened = append(r.opened, bytes.Clone(garlic))
	r.site.open(r.t, garlic)
}

func (r *recording) reply(o Options) { r.visitor.open(r.t, r.site.seal(r.t, 2, o)) }

func (r *recording) exchange(n int) {
	r.t.Helper()
	for range n {
		r.request(Options{})
		r.reply(Options{})
	}
}

func (r *recording) wantNoReplay() {
	r.t.Helper()
	replayed := 0
	for _, garlic := range r.opened {
		if r.site.Open(bytes.Clone(garlic), &r.site.m) == nil {
			replayed++
		}
	}
	if replayed > 0 {
		r.t.Errorf("%d of %d messages were opened again, want none", replayed, len(r.opened))
	}
}

// withoutRanks returns the values that release 0.6 would have stored.
func withoutRanks(values map[uint64][]byte) map[uint64][]byte {
	values = maps.Clone(values)
	for key, value := range values {
		last := len(value) - binary.Size(savedRank{})
		switch {
		case isTombstone(key):
			delete(values, key)
		case key&3 == positionValue && key != leasesKey && binary.BigEndian.Uint32(value[last:]) == 0:
			values[key] = value[:last]
		}
	}
	return values
}

// endings are the ways in which a site stops listening to a tag set. Each first calls stale, when the site has
// the state that a standby later returns.
var endings = map[string]func(r *recording, stale func()){
	"the visitor renews": func(r *recording, stale func()) {
		r.exchange(3)
		stale()
		r.exchange(20)
		time.Sleep(time.Minute)
		r.request(Options{Renew: true})
		r.reply(Options{})
		r.exchange(3)
	},
	"the site renews": func(r *recording, stale func()) {
		r.exchange(3)
		time.Sleep(time.Minute)
		r.reply(Options{Renew: true})
		stale()
		r.request(Options{})
		r.request(Options{})
		r.reply(Options{})
		r.exchange(3)
	},
	"both change keys": func(r *recording, stale func()) {
		r.visitor.newKeysAfter, r.site.newKeysAfter = 8, 8
		r.exchange(3)
		stale()
		r.exchange(40)
	},
	"a proposal is used, and keys change": func(r *recording, stale func()) {
		r.visitor.newKeysAfter, r.site.newKeysAfter = 8, 8
		r.exchange(1)
		stale()
		r.exchange(40)
	},
	"the visitor terminates": func(r *recording, stale func()) {
		r.exchange(3)
		stale()
		r.exchange(5)
		time.Sleep(time.Second)
		r.request(Options{End: true})
		r.exchange(1)
	},
	"the session is evicted": func(r *recording, stale func()) {
		r.exchange(3)
		stale()
		r.exchange(5)
		r.site.session.Forget()
		r.visitor.session.Forget()
	},
}

// TestMergeAdmitsNoReplay gives a later owner both an outdated and the final state of the first one.
func TestMergeAdmitsNoReplay(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for order, combine := range map[string]func(r *recording, stale, final replica){
		"stale is merged": func(r *recording, stale, final replica) {
			r.site.takeOver(r.t, final)
			r.site.Merge(stale)
		},
		"stale is merged two owners later": func(r *recording, stale, final replica) {
			r.site.takeOver(r.t, final)
			time.Sleep(4 * time.Minute)
			r.site.takeOver(r.t, valuesOf(r.site))
			r.site.Merge(stale)
		},
		"final is merged": func(r *recording, stale, final replica) {
			r.site.takeOver(r.t, stale)
			r.site.Merge(final)
		},
		"final and stale are merged": func(r *recording, stale, final replica) {
			r.site.takeOver(r.t, nil)
			r.site.Merge(final)
			r.site.takeOver(r.t, valuesOf(r.site))
			r.site.Merge(stale)
		},
	} {
		for ending, end := range endings {
			for _, release := range []string{"current", "0.6"} {
				if ending == "the session is evicted" && release == "0.6" {
					continue // that release stores no trace of the session
				}
				t.Run(order+"/"+ending+"/"+release, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						r := newRecording(t)
						var stale replica
						end(r, func() { stale = valuesOf(r.site) })
						final := valuesOf(r.site)
						if release == "0.6" {
							stale, final = withoutRanks(stale), withoutRanks(final)
						}

						combine(r, stale, final)
						r.wantNoReplay()
						r.exchange(3)
						r.site.takeOver(t, valuesOf(r.site))
						r.wantNoReplay()
					})
				})
			}
		}
	}
}

// TestMergeAdmitsNoOvertakenMessage lets a deposed owner open the messages that its successor has missed.
func TestMergeAdmitsNoOvertakenMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecording(t)
		r.exchange(3)
		deposed, successor := r.site, *r.site
		successor.takeOver(t, valuesOf(deposed))
		r.exchange(5)
		r.site = &successor
		r.request(Options{})

		successor.Merge(valuesOf(deposed))
		r.wantNoReplay()
	})
}

// TestMergeAddsAnOlderPair checks that an owner's own pair does not keep out one that it has never had.
func TestMergeAddsAnOlderPair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecording(t)
		deposed, successor := r.site, *r.site
		successor.takeOver(t, nil)
		r.exchange(3)
		inFlight := r.visitor.seal(t, 1, Options{})

		time.Sleep(time.Minute)
		r.site = &successor
		r.request(Options{Renew: true})
		r.reply(Options{})
		r.exchange(3)
		successor.Merge(valuesOf(deposed))
		successor.open(t, inFlight)
	})
}

// TestOutdatedMergesAdmitNoReplay merges any earlier states into a line of owners that each inherit all.
func TestOutdatedMergesAdmitNoReplay(t *testing.T) {
	switches.SkipUnlessSlow(t)
	rapid.Check(t, func(r *rapid.T) {
		var stopped any // see TestOldCopies
		synctest.Test(t, func(*testing.T) {
			defer func() { stopped = recover() }()
			outdatedMerges(r)
		})
		if stopped != nil {
			panic(stopped)
		}
	})
}

func outdatedMerges(t *rapid.T) {
	visitor, site := newSide(t, Config{NewKeysAfter: 6}), newSide(t, Config{Store: NewCopyStore(nil), Owner: 1, NewKeysAfter: 5})
	n := &network{sides: [2]*side{visitor, site}, tags: map[[tagSize]byte]bool{}}
	visitor.dial(t, site)
	var states []replica
	var opened [][]byte
	send := func(t *rapid.T, from int, o Options) {
		n.send(t, from, o)
		to := n.sides[1-from]
		for _, garlic := range n.inFlight[1-from] {
			if to.Open(bytes.Clone(garlic), &to.m) != nil {
				continue
			}
			to.record(t)
			if to == site {
				opened = append(opened, garlic)
			}
		}
		n.inFlight[1-from] = nil
	}
	t.Repeat(map[string]func(*rapid.T){
		"exchange": func(t *rapid.T) {
			for i := range rapid.IntRange(1, 30).Draw(t, "messages") {
				send(t, i%2, Options{})
			}
		},
		"renew or end": func(t *rapid.T) {
			renew := rapid.Bool().Draw(t, "renew")
			send(t, rapid.IntRange(0, 1).Draw(t, "from"), Options{Renew: renew, End: !renew})
		},
		"evict": func(*rapid.T) {
			for _, x := range site.All() {
				x.Forget()
			}
		},
		"": func(*rapid.T) { states = append(states, valuesOf(site)) }, // rapid calls it after each action
		"take over and merge": func(t *rapid.T) {
			site.takeOver(t, valuesOf(site))
			site.newKeysAfter = 5
			for range rapid.IntRange(0, 4).Draw(t, "merges") {
				site.Merge(states[rapid.IntRange(0, len(states)-1).Draw(t, "state")])
			}
			for i, garlic := range opened {
				if site.Open(bytes.Clone(garlic), &site.m) == nil {
					t.Fatalf("message %d was opened again", i)
				}
			}
		},
		"wait": func(t *rapid.T) {
			time.Sleep(time.Duration(rapid.SampledFrom([]int{1, 11, 100, 200, 550}).Draw(t, "seconds")) * time.Second)
		},
	})
}

func TestQuietStoreEndsEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecording(t)
		r.exchange(3)
		time.Sleep(2 * (idleTimeout + sweepInterval))
		once, err := r.visitor.SealOnce(nil, r.site.signed, clove(1))
		if err != nil {
			t.Fatal(err)
		}
		r.site.open(t, once)
		time.Sleep(idleTimeout)
		for key := range valuesOf(r.site) {
			if key != leasesKey {
				t.Errorf("the store still has the key %#x, want only the site's leases", key)
			}
		}
	})
}
