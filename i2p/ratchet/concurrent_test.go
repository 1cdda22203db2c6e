package ratchet

import (
	"encoding/binary"
	"errors"
	"sync"
	"testing"
)

// TestConcurrentUse checks that every message is opened once and that no tag is sent twice, when
// the streams of several peers use the sessions concurrently. It covers key changes and a
// Store.
func TestConcurrentUse(t *testing.T) {
	const peers, streams, messages = 3, 4, 150
	server := newSide(t, Config{Store: NewCopyStore(nil)})
	server.newKeysAfter = 100
	var tags sync.Map
	seal := func(x *Session, i uint32) []byte {
		garlic, err := x.Seal(nil, clove(i), Options{})
		if err != nil {
			t.Error(err)
			return nil
		}
		if _, duplicate := tags.LoadOrStore(tagOf(garlic), true); duplicate {
			t.Error("a tag was sent twice")
		}
		return garlic
	}
	var all sync.WaitGroup
	for range peers {
		client := newSide(t, Config{})
		client.newKeysAfter = 120
		client.dial(t, server)
		server.open(t, client.seal(t, 1, Options{}))
		client.open(t, server.seal(t, 1, Options{}))
		server.open(t, client.seal(t, 2, Options{}))
		answers, got := server.session, make([]sync.Map, 2)
		for stream := range uint32(streams) {
			all.Go(func() {
				var m Message
				for i := range uint32(messages) {
					number := stream<<16 | i
					for d, dir := range []struct {
						from *Session
						to   *side
					}{{client.session, server}, {answers, client}} {
						if err := dir.to.Open(seal(dir.from, number), &m); err != nil {
							t.Errorf("message %d of stream %d: %v", i, stream, err)
							return
						}
						if _, duplicate := got[d].LoadOrStore(binary.BigEndian.Uint32(m.Cloves[0].Body), true); duplicate {
							t.Error("a clove was received twice")
						}
					}
				}
			})
		}
	}
	all.Wait()
	if err := server.Open(make([]byte, 100), &server.m); !errors.Is(err, ErrUnknown) {
		t.Errorf("Open of junk = %v, want ErrUnknown", err)
	}
}
