package ratchet

import (
	"bytes"
	"errors"
	"testing"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/test/switches"
)

// A network holds the messages in flight between two sides.
type network struct {
	sides    [2]*side
	inFlight [2][][]byte // to sides[i]
	opened   [2][][]byte
	// tags holds the tags of all messages ever sent. A tag identifies one key and nonce, so a
	// repeated tag means that they were used twice.
	tags map[[tagSize]byte]bool
	next uint32
}

func (n *network) send(t *rapid.T, from int, o Options) {
	s := n.sides[from]
	if s.session == nil {
		return
	}
	n.next++
	garlic, err := s.session.Seal(nil, clove(n.next), o)
	if errors.Is(err, ErrUnanswered) {
		return
	}
	if err != nil {
		t.Fatalf("Seal: %v", err)
	}
	if tag := [tagSize]byte(garlic); n.tags[tag] {
		t.Fatalf("side %d sent tag %x twice", from, tag)
	} else {
		n.tags[tag] = true
	}
	n.inFlight[1-from] = append(n.inFlight[1-from], garlic)
}

// deliver delivers in-flight message i to a side.
func (n *network) deliver(t *rapid.T, to, i int) {
	garlic := n.inFlight[to][i]
	n.inFlight[to] = append(n.inFlight[to][:i], n.inFlight[to][i+1:]...)
	n.opened[to] = appendLast(n.opened[to], bytes.Clone(garlic), 50)
	s := n.sides[to]
	if err := s.Open(garlic, &s.m); err != nil {
		t.Fatalf("side %d: Open of %d bytes: %v", to, len(garlic), err)
	}
	s.record(t)
}

// TestTalk checks that messages may arrive in any order. If few enough are lost, each is opened
// exactly once, across key changes in both directions.
func TestTalk(t *testing.T) {
	switches.SkipUnlessSlow(t)
	rapid.Check(t, exchangeRandomly)
}

func FuzzTalk(f *testing.F) { f.Fuzz(rapid.MakeFuzz(exchangeRandomly)) }

func exchangeRandomly(t *rapid.T) {
	a, b := established(t, Config{})
	a.newKeysAfter, b.newKeysAfter = 40, 60
	n := &network{sides: [2]*side{a, b}, tags: map[[tagSize]byte]bool{}, next: 2}
	side := rapid.IntRange(0, 1)
	t.Repeat(map[string]func(*rapid.T){
		"send": func(t *rapid.T) {
			from := side.Draw(t, "from")
			for range rapid.IntRange(1, 12).Draw(t, "messages") {
				n.send(t, from, Options{LeaseSet: true})
			}
			for len(n.inFlight[1-from]) > 12 {
				n.deliver(t, 1-from, 0)
			}
		},
		"deliver": func(t *rapid.T) {
			to := side.Draw(t, "to")
			if len(n.inFlight[to]) > 0 {
				n.deliver(t, to, rapid.IntRange(0, len(n.inFlight[to])-1).Draw(t, "message"))
			}
		},
		"lose": func(t *rapid.T) {
			if to := side.Draw(t, "to"); len(n.inFlight[to]) > 0 {
				n.inFlight[to] = n.inFlight[to][1:]
			}
		},
		"repeat": func(t *rapid.T) {
			to := side.Draw(t, "to")
			if len(n.opened[to]) > 0 {
				again := bytes.Clone(rapid.SampledFrom(n.opened[to]).Draw(t, "message"))
				if err := n.sides[to].Open(again, &n.sides[to].m); err == nil {
					t.Fatalf("side %d opened a message again", to)
				}
			}
		},
		"mangle": func(t *rapid.T) {
			to := side.Draw(t, "to")
			if len(n.inFlight[to]) > 0 {
				mangled := bytes.Clone(rapid.SampledFrom(n.inFlight[to]).Draw(t, "message"))
				mangled[rapid.IntRange(0, len(mangled)-1).Draw(t, "byte")] ^= 1
				if err := n.sides[to].Open(mangled, &n.sides[to].m); err == nil {
					t.Fatalf("side %d opened a mangled message", to)
				}
			}
		},
		"publish": func(t *rapid.T) { n.sides[side.Draw(t, "side")].publish(t) },
		"": func(t *rapid.T) {
			for i, s := range n.sides {
				for clove, times := range s.got {
					if times > 1 {
						t.Fatalf("side %d received clove %d %d times, want once", i, clove, times)
					}
				}
			}
		},
	})
}

// TestManyKeys checks that a session survives 25 key changes in each direction.
func TestManyKeys(t *testing.T) {
	switches.SkipUnlessSlow(t)
	a, b := established(t, Config{})
	a.newKeysAfter, b.newKeysAfter = 30, 50
	for i := uint32(10); a.session.pair.out.id < 25 || b.session.pair.out.id < 25; i++ {
		if i > 3000 {
			t.Fatalf("tag sets %d and %d after %d messages, want at least 25 each", a.session.pair.out.id, b.session.pair.out.id, i)
		}
		b.open(t, a.seal(t, i, Options{}))
		a.open(t, b.seal(t, i, Options{}))
	}
}
