package ratchet

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// parallelStreams returns n sides of one Destination that each run their own handshake with site,
// as the streams of an i2pd without a session do.
func parallelStreams(t tester, site *side, n int) []*side {
	first := newSide(t, Config{})
	streams := []*side{first}
	for len(streams) < n {
		s := &side{keys: first.keys, got: map[uint32]int{}}
		s.start(t, Config{Key: first.key})
		streams = append(streams, s)
	}
	for _, s := range streams {
		s.dial(t, site)
	}
	return streams
}

func (s *side) sealEmpty(t tester) []byte {
	t.Helper()
	garlic, err := s.session.Seal(nil, nil, Options{})
	if err != nil {
		t.Fatal(err)
	}
	return garlic
}

// deliverToAny gives a message to the stream that has its tag, and returns that stream.
func deliverToAny(t tester, streams []*side, garlic []byte) *side {
	t.Helper()
	for _, s := range streams {
		if in, _ := s.index.find(tagOf(garlic)); in != nil {
			s.open(t, garlic)
			return s
		}
	}
	t.Fatalf("no stream can open a message of %d bytes", len(garlic))
	return nil
}

// TestConcurrentHandshakes checks that all handshakes are answered, opened and acknowledged,
// whenever the site restarts.
func TestConcurrentHandshakes(t *testing.T) {
	for restartAt := -1; restartAt < 18; restartAt += 2 {
		t.Run(fmt.Sprint("restart at ", restartAt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var disk memory
				site := newSide(t, Config{Store: &memoryStore{memory: &disk}})
				streams := parallelStreams(t, site, 6)
				for _, s := range streams {
					site.open(t, s.seal(t, 1, Options{}))
				}
				for range 3 {
					deliverToAny(t, streams, site.seal(t, 2, Options{}))
				}
				for site.session.Owes() {
					deliverToAny(t, streams, site.sealEmpty(t))
				}
				var opened [][]byte
				for i := range 18 {
					if i == restartAt {
						site.restart(t, &disk)
					}
					s := streams[i%len(streams)]
					garlic := s.seal(t, 3, Options{Token: 9})
					opened = append(opened, bytes.Clone(garlic))
					site.open(t, garlic)
					if m := s.open(t, site.sealEmpty(t)); len(m.Acked) != 1 || site.session.Owes() {
						t.Fatalf("message %d: Acked = %v, Owes = %v; want 1 acknowledgement and false", i, m.Acked, site.session.Owes())
					}
				}
				site.restart(t, &disk)
				for i, garlic := range opened {
					if site.Open(garlic, &site.m) == nil {
						t.Errorf("message %d was opened again after a restart", i)
					}
				}
			})
		})
	}
}

// TestFollowSibling checks that data moves to the pair that the peer still uses, and that idle
// siblings stay readable until they expire.
func TestFollowSibling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		site := newSide(t, Config{})
		streams := parallelStreams(t, site, 3)
		for _, s := range streams {
			site.open(t, s.seal(t, 1, Options{}))
			s.open(t, site.seal(t, 1, Options{}))
		}
		for _, s := range streams {
			site.open(t, s.seal(t, 2, Options{}))
		}
		delayed := streams[0].seal(t, 3, Options{})
		for minute := range 20 {
			time.Sleep(time.Minute)
			if minute == 7 {
				site.open(t, delayed)
				time.Sleep(switchDelay + time.Second)
			}
			site.open(t, streams[2].seal(t, 4, Options{}))
			streams[2].open(t, site.seal(t, 4, Options{}))
		}
		if n := len(site.session.otherPairs); n != 0 {
			t.Errorf("%d idle pairs are left, want 0", n)
		}
	})
}

func TestHandshakesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		site := newSide(t, Config{MaxNewPerSecond: 1000})
		streams := parallelStreams(t, site, 100)
		for _, s := range streams {
			site.open(t, s.seal(t, 1, Options{}))
			s.open(t, site.seal(t, 1, Options{}))
		}
		x := site.session
		if _, err := x.Seal(nil, clove(1), Options{}); !errors.Is(err, ErrUnanswered) {
			t.Errorf("Seal of another reply = %v, want ErrUnanswered", err)
		}
		if len(x.otherPairs) != maxProposals || len(x.responders) != maxHandshakes {
			t.Errorf("%d proposals for %d handshakes, want %d and %d", len(x.otherPairs), len(x.responders), maxProposals, maxHandshakes)
		}
		for _, s := range streams[len(streams)-maxProposals:] {
			site.open(t, s.seal(t, 2, Options{}))
		}
		if len(x.otherPairs) != maxOthers {
			t.Errorf("session has %d sibling pairs, want %d", len(x.otherPairs), maxOthers)
		}
	})
}

// TestLateReply checks that a late handshake reply is accepted. An idle i2pd replies to a handshake
// only with its next request, and accepts no other handshake for two minutes.
func TestLateReply(t *testing.T) {
	for _, idle := range []time.Duration{time.Second, 47 * time.Second, silenceTimeout - time.Second} {
		synctest.Test(t, func(t *testing.T) {
			site, visitor := newSide(t, Config{}), newSide(t, Config{})
			site.dial(t, visitor)
			visitor.open(t, site.seal(t, 1, Options{}))
			time.Sleep(idle)
			reply := visitor.seal(t, 2, Options{})
			time.Sleep(sweepInterval + 2*time.Second)
			site.open(t, reply)
			deliverToAny(t, []*side{visitor}, site.seal(t, 3, Options{}))
		})
	}
}

// TestDelayedHandshake checks that a delayed New Session message does not replace the pair that the
// peer keeps using.
func TestDelayedHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		site := newSide(t, Config{})
		streams := parallelStreams(t, site, 2)
		delayed := streams[1].seal(t, 1, Options{})
		completeHandshake(t, streams[0], site)
		time.Sleep(siblingAge + time.Second)
		site.open(t, delayed)
		site.seal(t, 2, Options{})
		site.open(t, streams[0].seal(t, 3, Options{}))
		for range 2 * maxReplies {
			deliverToAny(t, streams[:1], site.seal(t, 4, Options{}))
		}
	})
}

// TestTimeoutsFollowRoundTrip checks that, on a slow path, an acknowledgement that is still in
// flight does not cause a new handshake.
func TestTimeoutsFollowRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 3 * time.Second
		a, b := newSide(t, Config{}), newSide(t, Config{})
		a.dial(t, b)
		b.open(t, a.seal(t, 1, Options{}))
		time.Sleep(roundTrip)
		a.open(t, b.seal(t, 1, Options{}))
		if got := a.session.RoundTrip(); got != roundTrip {
			t.Errorf("RoundTrip = %v, want %v", got, roundTrip)
		}
		for range 100 {
			deliverToAny(t, []*side{b}, a.seal(t, 2, Options{LeaseSet: true}))
			time.Sleep(2 * roundTrip / 100)
		}
	})
}
