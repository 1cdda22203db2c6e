package ratchet

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestTakeOverLosesNoMessage takes over more sessions than get their tags beforehand.
func TestTakeOverLosesNoMessage(t *testing.T) {
	switches.SkipUnlessSlow(t)
	synctest.Test(t, func(t *testing.T) {
		var disk memory
		site := newSide(t, Config{Store: &memoryStore{memory: &disk}})
		var messages [][]byte // of the peer that has been idle longest first
		for range eagerSessions + 20 {
			peer := newSide(t, Config{})
			completeHandshake(t, peer, site)
			messages = append(messages, peer.seal(t, 3, Options{}))
			time.Sleep(time.Second)
		}

		site.start(t, Config{Key: site.key, Store: &memoryStore{memory: &disk}})
		for i, garlic := range messages[len(messages)-eagerSessions:] {
			if !site.Expects(garlic) {
				t.Fatalf("recent session %d has no tags when New returns", i)
			}
		}
		for _, garlic := range messages {
			site.open(t, garlic)
		}
		if synctest.Wait(); site.Resuming() {
			t.Error("Resuming = true after all tags were derived")
		}
	})
}

// TestSessionsOfAWrongClockResume takes over from a process whose clock had stepped.
func TestSessionsOfAWrongClockResume(t *testing.T) {
	for name, test := range map[string]struct {
		offset, downtime time.Duration
		want             int
	}{
		"ahead":                    {offset: 90 * time.Second, want: 1},
		"far ahead":                {offset: time.Hour, want: 1},
		"far behind":               {offset: -time.Hour, want: 1},
		"right, but long ago":      {downtime: idleTimeout + time.Second},
		"far ahead, and long ago":  {offset: time.Hour, downtime: idleTimeout + time.Second},
		"far behind, and long ago": {offset: -time.Hour, downtime: idleTimeout + time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			store, copied := NewCopyStore(nil), replica{}
			visitor, site := newSide(t, Config{}), newSide(t, Config{Store: store, Owner: 1})
			completeHandshake(t, visitor, site)
			site.session.storeAsOf(t, time.Now().Add(test.offset))
			synctest.Wait()
			copied.update(store)

			time.Sleep(test.downtime)
			site.takeOver(t, copied)
			sessions := site.All()
			if len(sessions) != test.want {
				t.Fatalf("%s: %d sessions have resumed, want %d", name, len(sessions), test.want)
			}
			time.Sleep(2 * sweepInterval)
			for _, site.session = range sessions {
				visitor.open(t, site.seal(t, 3, Options{}))
				site.open(t, visitor.seal(t, 4, Options{}))
			}
		})
	}
}

// storeAsOf stores the session as a process would that has used it at that reading of its clock.
func (x *Session) storeAsOf(t *testing.T, clock time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.redate(clock)
	testkit.Check(t, x.sessions.store.Put(storeKey(x.number, sessionValue), x.state(nil, chain{})))
	testkit.Check(t, x.putPositions(clock))
}

// TestMessagesWhileResuming checks who waits for the tags of a takeover, and for how long.
func TestMessagesWhileResuming(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		known, site := established(t, Config{})
		x := site.session
		setWindow := func(change func(*inbound, *tagIndex, int), tags int) {
			x.mu.Lock()
			defer x.mu.Unlock()
			change(x.pair.in[0], &site.index, tags)
		}
		setWindow((*inbound).shrink, 0)
		site.resuming.Store(true)
		open := func(garlic []byte) <-chan error {
			result := make(chan error, 1)
			go func() { result <- site.Open(garlic, new(Message)) }()
			return result
		}

		newcomer := newSide(t, Config{})
		newcomer.dial(t, site)
		first, late, junk := open(newcomer.seal(t, 1, Options{})), open(known.seal(t, 3, Options{})), open(make([]byte, 2000))
		synctest.Wait()
		if len(first) != 1 || len(late) != 0 {
			t.Fatalf("results of a new and a known peer's message = %d and %d, want only the new peer's", len(first), len(late))
		}
		if err := <-first; err != nil {
			t.Errorf("Open of a new peer's message: %v", err)
		}

		setWindow((*inbound).listen, firstWindow)
		if err := <-late; err != nil {
			t.Errorf("Open of a message whose tag was derived later: %v", err)
		}
		site.resuming.Store(false)
		if err := <-junk; !errors.Is(err, ErrUnknown) {
			t.Errorf("Open of junk = %v, want ErrUnknown", err)
		}
	})
}
