package ratchet

import "testing"

// TestConvert checks that a converted session continues under the first owner and under its
// successor, that no tag is used twice, and that the store cannot be resumed again.
func TestConvert(t *testing.T) {
	dir := t.TempDir()
	open := func() *FileStore {
		store, err := NewFileStore(dir, [32]byte{1})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { store.Close() })
		return store
	}
	store := open()
	a, b := newSide(t, Config{}), newSide(t, Config{Store: store})
	completeHandshake(t, a, b)
	used := map[[tagSize]byte]bool{}
	exchange := func(i uint32) {
		t.Helper()
		b.open(t, a.seal(t, i, Options{}))
		garlic := b.seal(t, i, Options{})
		if tag := [tagSize]byte(garlic); used[tag] {
			t.Fatalf("message %d reuses a tag", i)
		}
		used[[tagSize]byte(garlic)] = true
		a.open(t, garlic)
	}
	for i := range uint32(20) {
		exchange(10 + i)
	}
	replayed := a.seal(t, 50, Options{})
	b.open(t, append([]byte(nil), replayed...))
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}

	key := b.key
	values, err := open().Convert(Config{Key: key, Owner: 2})
	if err != nil {
		t.Fatal(err)
	}
	for owner := uint64(2); owner <= 3; owner++ { // the successor has only the first, stale copy
		b.start(t, Config{Key: key, Store: NewCopyStore(values), Owner: owner})
		if got := b.Len(); got != 1 {
			t.Fatalf("owner %d has %d sessions, want 1", owner, got)
		}
		if b.Open(append([]byte(nil), replayed...), &b.m) == nil {
			t.Errorf("owner %d opened a message that the single process had opened", owner)
		}
		b.session = b.All()[0]
		garlic := b.seal(t, uint32(100*owner), Options{})
		if used[[tagSize]byte(garlic)] {
			t.Fatalf("owner %d reuses a tag", owner)
		}
		used[[tagSize]byte(garlic)] = true
		a.open(t, garlic)
	}
	if left, err := open().Take(); len(left) != 0 || err != nil {
		t.Errorf("Take after Convert = %d values, %v; want none", len(left), err)
	}
}
