package ratchet

import (
	"bytes"
	"testing"
	"time"
)

// FuzzOpen checks that no message from the network causes a panic or breaks an existing session.
func FuzzOpen(f *testing.F) {
	a, b := established(f, Config{MaxNewPerSecond: 1 << 30})
	stranger := newSide(f, Config{})
	stranger.dial(f, b)
	f.Add(stranger.seal(f, 1, Options{}))
	f.Add(a.seal(f, 10, Options{}))
	f.Add(make([]byte, 2000))
	f.Fuzz(func(t *testing.T, garlic []byte) {
		_ = b.Open(bytes.Clone(garlic), &b.m)
		b.open(t, a.seal(t, 11, Options{}))
		a.open(t, b.seal(t, 11, Options{}))
	})
}

// FuzzPayload checks that an authenticated peer cannot cause a panic with any message content.
func FuzzPayload(f *testing.F) {
	now := time.Now()
	for _, payload := range [][]byte{
		appendDateTime(nil, now),
		appendAcks(nil, []reference{1, newReference(1, 2)}),
		appendClove(nil, &Clove{Delivery: ToTunnel, Type: TypeData, Body: []byte("data")}, now),
		appendNextKey(nil, &nextKey{flags: keyPresent | keyRequest}),
		{blockTermination, 0, 1, 0, blockAckRequest, 0, 1, 0, blockPadding, 0, 0},
	} {
		f.Add(payload)
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		_, b := established(t, Config{})
		x := b.session
		x.mu.Lock()
		_ = x.read(bytes.Clone(payload), x.pair.in[0], 3, &b.m, now)
		_ = (*Session)(nil).read(payload, nil, 0, &b.m, now)
		x.mu.Unlock()
		for range 3 {
			b.seal(t, 12, Options{})
		}
	})
}

// FuzzState checks that a stored state is either refused or loaded into a usable session.
func FuzzState(f *testing.F) {
	var disk memory
	_, b := established(f, Config{Store: &memoryStore{memory: &disk}})
	b.seal(f, 13, Options{})
	disk.mu.Lock()
	for key, value := range disk.values {
		f.Add(key, value)
	}
	disk.mu.Unlock()
	f.Fuzz(func(t *testing.T, key uint64, value []byte) {
		s, err := New(Config{Store: &memoryStore{memory: &memory{values: map[uint64][]byte{key: value}}}})
		if err != nil {
			t.Fatal(err)
		}
		for _, x := range s.sessions {
			if _, err := x.Seal(nil, nil, Options{}); err != nil {
				t.Errorf("Seal with a loaded state: %v", err)
			}
		}
	})
}
