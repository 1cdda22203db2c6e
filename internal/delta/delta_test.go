package delta

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

// TestChangesAreSmall edits a message at random, for a receiver that misses some versions.
func TestChangesAreSmall(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	random := rand.New(source)
	noise := func(n int) []byte {
		b := make([]byte, n)
		source.Read(b)
		return b
	}

	var feed Feed
	var sent *Version
	var received []byte
	message, edits := noise(20000), 0
	for range 500 {
		at := random.IntN(len(message) - 20)
		message = slices.Concat(message[:at], noise(random.IntN(20)), message[at+random.IntN(20):])
		latest := feed.Put(message)
		edits++
		if random.IntN(3) == 0 {
			continue
		}

		change := latest.Since(sent)
		if limit := 60 * edits; sent != nil && len(change) > limit {
			t.Errorf("%d edits take %d bytes, want at most %d", edits, len(change), limit)
		}
		var err error
		received, err = Apply(received, change)
		if err != nil || !bytes.Equal(received, message) {
			t.Fatalf("Apply returned %d bytes and %v, want the sender's %d bytes", len(received), err, len(message))
		}
		sent, edits = latest, 0
	}
	if feed.Put(message) != feed.Put(bytes.Clone(message)) {
		t.Error("equal bytes are a new Version")
	}
}

func FuzzApply(f *testing.F) {
	f.Add([]byte("a message that is long enough to be copied"), []byte("another message that is long enough"))
	f.Add([]byte("old"), []byte{0, 4, 0})
	f.Add([]byte{}, []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, old, other []byte) {
		_, _ = Apply(old, other) // must not panic
		if got, err := Apply(old, diff(old, other)); err != nil || !bytes.Equal(got, other) {
			t.Errorf("Apply = %q, %v; want %q", got, err, other)
		}
	})
}
