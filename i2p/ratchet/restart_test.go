package ratchet

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/test/switches"
)

// A memory holds the values that the simulated processes of a test share. A memoryStore is one
// process's access to it.
type memory struct {
	mu     sync.Mutex
	holder int
	values map[uint64][]byte
}

type memoryStore struct {
	*memory
	holder int
}

func (s *memoryStore) Take() (map[uint64][]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.memory.holder++
	s.holder = s.memory.holder
	if s.values == nil {
		s.values = map[uint64][]byte{}
	}
	return maps.Clone(s.values), nil
}

func (s *memoryStore) Put(key uint64, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holder != s.memory.holder {
		return ErrTakenOver
	}
	s.values[key] = bytes.Clone(value)
	return nil
}

func (s *memoryStore) Delete(keys ...uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holder != s.memory.holder {
		return ErrTakenOver
	}
	for _, key := range keys {
		delete(s.values, key)
	}
	return nil
}

func (s *memoryStore) Check() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holder != s.memory.holder {
		return ErrTakenOver
	}
	return nil
}

// restart replaces a side's process with a new one that takes over, and checks that the old one can
// no longer seal.
func (s *side) restart(t tester, disk *memory) {
	t.Helper()
	old, key := s.session, s.Sessions.key
	s.start(t, Config{Key: key, Store: &memoryStore{memory: disk}})
	if old == nil {
		return
	}
	time.Sleep(checkInterval)
	if _, err := old.Seal(nil, nil, Options{}); !errors.Is(err, ErrTakenOver) {
		t.Fatalf("Seal by a process that was replaced: %v, want ErrTakenOver", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.session = s.sessions[old.remote]
}

// TestRestartAtAnyMessage checks that a restart loses no message in either direction, however young
// the session is.
func TestRestartAtAnyMessage(t *testing.T) {
	var disk memory
	b := newSide(t, Config{Store: &memoryStore{memory: &disk}})
	for messages := range uint32(60) {
		a := newSide(t, Config{})
		a.dial(t, b)
		b.open(t, a.seal(t, 1, Options{}))
		a.open(t, b.seal(t, 2, Options{}))
		for i := range messages {
			b.open(t, a.seal(t, 10+i, Options{}))
			a.open(t, b.seal(t, 10+i, Options{}))
		}
		last := a.seal(t, 3, Options{})
		copied := bytes.Clone(last)
		b.open(t, last)
		b.restart(t, &disk)
		if b.session == nil {
			t.Fatalf("no session is left after %d messages", messages)
		}
		if err := b.Open(copied, &b.m); err == nil {
			t.Fatal("a message was opened again after a restart")
		}
		if b.session.LeaseSet() == nil {
			t.Fatal("the peer's LeaseSet is missing after a restart")
		}
		if m := a.open(t, b.seal(t, 4, Options{})); m.LeaseSet == nil {
			t.Errorf("after %d messages and a restart, the new LeaseSet is not bundled", messages)
		}
		b.open(t, a.seal(t, 5, Options{}))
	}
}

// TestRestartOfSlowSession checks that a rarely used session survives a restart as well as a busy
// one.
func TestRestartOfSlowSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk memory
		a, b := newSide(t, Config{}), newSide(t, Config{Store: &memoryStore{memory: &disk}})
		a.dial(t, b)
		for i := range uint32(30) {
			b.open(t, a.seal(t, i, Options{}))
			a.open(t, b.seal(t, i, Options{}))
			if i > 0 {
				time.Sleep(silenceTimeout - time.Second)
			}
		}
		b.restart(t, &disk)
		synctest.Wait()
		b.open(t, a.seal(t, 100, Options{}))
		if b.got[100] != 1 || len(b.session.initiators) > 0 || b.session.pair == nil {
			t.Error("the session did not survive the restart")
		}
		a.open(t, b.seal(t, 100, Options{}))
		synctest.Wait()
	})
}

// TestUnusedAnswer checks that the next message starts a new session instead of being lost, when a
// peer has discarded the tag sets that its reply proposed. A peer does so if the reply was late or
// there was nothing to send.
func TestUnusedAnswer(t *testing.T) {
	for late, wait := range map[time.Duration]time.Duration{proposalLifetime + sweepInterval: time.Second, 0: proposalLifetime + sweepInterval + time.Second} {
		synctest.Test(t, func(t *testing.T) {
			a, b := newSide(t, Config{}), newSide(t, Config{})
			a.dial(t, b)
			b.open(t, a.seal(t, 1, Options{}))
			answer := b.seal(t, 2, Options{})
			time.Sleep(late)
			a.open(t, answer)
			time.Sleep(wait)
			b.open(t, a.seal(t, 3, Options{}))
			a.open(t, b.seal(t, 4, Options{}))
		})
	}
}

// TestRestarts checks the sessions while messages are lost, delayed and repeated, and processes
// restart at any time. No key and nonce may be used twice, no message may be opened twice, and each
// side must still be able to open the other's messages at the end.
func TestRestarts(t *testing.T) {
	switches.SkipUnlessSlow(t)
	rapid.Check(t, func(r *rapid.T) {
		var stopped any // rapid ends a run with a panic, which must not leave the bubble
		synctest.Test(t, func(*testing.T) {
			defer func() { stopped = recover() }()
			restarts(r)
		})
		if fmt.Sprintf("%T", stopped) == "rapid.invalidData" { // a separate line, because rapid distinguishes failures by their stack traces
			panic(stopped)
		}
		if stopped != nil {
			panic(stopped)
		}
	})
}

func restarts(t *rapid.T) {
	var disks [2]memory
	n := &network{tags: map[[tagSize]byte]bool{}, next: 2}
	for i := range n.sides {
		n.sides[i] = newSide(t, Config{Store: &memoryStore{memory: &disks[i]}})
		n.sides[i].newKeysAfter = 40 + 20*i
	}
	side := rapid.IntRange(0, 1)
	dial := func(t *rapid.T, from int) {
		if s := n.sides[from]; s.session == nil {
			s.dial(t, n.sides[1-from])
		}
	}
	open := func(to int, garlic []byte) error {
		s := n.sides[to]
		err := s.Open(garlic, &s.m)
		if err == nil {
			s.record(t)
		}
		return err
	}
	t.Repeat(map[string]func(*rapid.T){
		"send": func(t *rapid.T) {
			from := side.Draw(t, "from")
			dial(t, from)
			for range rapid.IntRange(1, 10).Draw(t, "messages") {
				n.send(t, from, Options{})
			}
		},
		"deliver": func(t *rapid.T) {
			to := side.Draw(t, "to")
			for range rapid.IntRange(1, 10).Draw(t, "messages") {
				if len(n.inFlight[to]) > 0 {
					i := rapid.IntRange(0, min(3, len(n.inFlight[to])-1)).Draw(t, "message")
					garlic := n.inFlight[to][i]
					n.inFlight[to] = append(n.inFlight[to][:i], n.inFlight[to][i+1:]...)
					n.opened[to] = appendLast(n.opened[to], bytes.Clone(garlic), 50)
					_ = open(to, garlic) // the message may have been for the previous process
				}
			}
		},
		"lose": func(t *rapid.T) { n.inFlight[side.Draw(t, "to")] = nil },
		"repeat": func(t *rapid.T) {
			if to := side.Draw(t, "to"); len(n.opened[to]) > 0 {
				_ = open(to, bytes.Clone(rapid.SampledFrom(n.opened[to]).Draw(t, "message")))
			}
		},
		"restart": func(t *rapid.T) {
			i := side.Draw(t, "side")
			checkRoundTrip(t, n.sides[i].Sessions)
			n.sides[i].restart(t, &disks[i])
			n.sides[i].newKeysAfter = 40 + 20*i
		},
		"wait": func(t *rapid.T) {
			time.Sleep(time.Duration(rapid.IntRange(0, 200).Draw(t, "seconds")) * time.Second)
		},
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
	n.inFlight = [2][][]byte{}
	for from := range n.sides {
		dial(t, from)
		for tries := 0; ; tries++ {
			n.send(t, from, Options{})
			if sent := n.inFlight[1-from]; len(sent) > 0 && open(1-from, sent[len(sent)-1]) == nil {
				break
			}
			if tries == 5 {
				t.Fatalf("messages from side %d can no longer be opened", from)
			}
			time.Sleep(ackTimeout + time.Second)
		}
	}
}
