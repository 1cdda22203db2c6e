package ratchet

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/switches"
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
