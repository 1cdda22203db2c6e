package keystore

import (
	"bytes"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/syncs"
)

func newTestMemory(t *testing.T) (*Memory, *i2p.Keys) {
	t.Helper()
	keys := newTestKeys(t)
	return NewMemory(keys.Destination.Hash()), keys
}

func TestMemory(t *testing.T) {
	m, keys := newTestMemory(t)
	if got, ok := m.Keys(); ok || got != nil {
		t.Fatalf("Keys of a new Memory = %v, want nil", got)
	}
	changed := m.Changed()
	if err := m.Set(keys); err != nil {
		t.Fatal(err)
	}
	if got, ok := m.Keys(); !ok || !bytes.Equal(got.Bytes(), keys.Bytes()) {
		t.Errorf("Keys after Set = %v, %v; want the keys", got, ok)
	}
	if !syncs.IsClosed(changed) {
		t.Error("Set did not signal Changed")
	}
	changed = m.Changed()
	if err := m.Set(keys); err != nil || syncs.IsClosed(changed) {
		t.Errorf("Set of the same keys = %v, changed = %v; want nil and false", err, syncs.IsClosed(changed))
	}
	m.Lock()
	if got, ok := m.Keys(); ok || got != nil {
		t.Errorf("Keys after Lock = %v, want nil", got)
	}
	if !syncs.IsClosed(changed) {
		t.Error("Lock did not signal Changed")
	}
	changed = m.Changed()
	if m.Lock(); syncs.IsClosed(changed) {
		t.Error("second Lock signalled Changed")
	}
	if err := m.Set(keys); err != nil || !syncs.IsClosed(changed) {
		t.Errorf("Set after Lock = %v, changed = %v; want nil and true", err, syncs.IsClosed(changed))
	}
}

func TestMemoryRefuses(t *testing.T) {
	m, keys := newTestMemory(t)
	if err := m.Set(keys); err != nil {
		t.Fatal(err)
	}
	changed, other := m.Changed(), newTestKeys(t)
	mixed := &i2p.Keys{Destination: keys.Destination, Encryption: keys.Encryption, Signing: other.Signing}
	for name, c := range map[string]struct {
		keys *i2p.Keys
		want error
	}{
		"another Destination": {other, ErrDestination},
		"mismatched key":      {mixed, ErrInvalid},
		"no keys":             {&i2p.Keys{}, ErrDestination},
		"no private key":      {&i2p.Keys{Destination: keys.Destination}, ErrInvalid},
	} {
		err := m.Set(c.keys)
		if !errors.Is(err, c.want) || !strings.Contains(err.Error(), keys.Destination.Base32()) {
			t.Errorf("%s: Set = %v, want %v naming the Destination", name, err, c.want)
		}
	}
	if got, ok := m.Keys(); !ok || !bytes.Equal(got.Bytes(), keys.Bytes()) || syncs.IsClosed(changed) {
		t.Errorf("after refused Sets: Keys = %v, %v, changed = %v; want the original keys and no change", got, ok, syncs.IsClosed(changed))
	}
}

func TestLockOverwritesTheKeysAndNoCopies(t *testing.T) {
	m, keys := newTestMemory(t)
	if err := m.Set(keys); err != nil {
		t.Fatal(err)
	}
	held := m.secret()
	got, _ := m.Keys()
	m.Lock()
	if !bytes.Equal(held, make([]byte, len(held))) {
		t.Error("Lock did not zero the keys")
	}
	for owner, k := range map[string]*i2p.Keys{"Set's caller": keys, "Keys' caller": got} {
		if _, err := i2p.ParseKeys(k.Bytes()); err != nil {
			t.Errorf("Lock damaged the copy of %s: %v", owner, err)
		}
	}
}

// TestMemoryIsForManyGoroutines uses a Memory concurrently, for the race detector.
func TestMemoryIsForManyGoroutines(t *testing.T) {
	m, keys := newTestMemory(t)
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() { m.Set(keys) })
		all.Go(m.Lock)
		all.Go(func() {
			m.Changed()
			if got, ok := m.Keys(); ok && !bytes.Equal(got.Bytes(), keys.Bytes()) {
				t.Error("Keys returned partially overwritten keys")
			}
		})
	}
	all.Wait()
}
