package keystore

import (
	"bytes"
	"fmt"
	"sync"

	"github.com/onelease/onelease/i2p"
)

// A Memory holds keys that are not stored, so that an operator has to send them after each start.
// It is safe for concurrent use. When printed, it shows only the hash of the Destination.
type Memory struct {
	destination i2p.Hash

	mu      sync.Mutex
	secret  func() []byte // i2p.Keys.Bytes; nil while locked
	changed chan struct{}
}

// NewMemory returns an empty, and therefore locked, Memory for the keys of one Destination.
func NewMemory(destination i2p.Hash) *Memory {
	return &Memory{destination: destination, changed: make(chan struct{})}
}

// Set stores a copy of the keys. It refuses those of another Destination (ErrDestination), and keys
// that do not match or cannot sign (ErrInvalid). On error the current keys are kept.
func (m *Memory) Set(keys *i2p.Keys) error {
	if got := keys.Destination.Hash(); got != m.destination {
		return fmt.Errorf("keys of %s: %w; this cluster serves %s", got.Base32(), ErrDestination, m.destination.Base32())
	}
	b := keys.Bytes()
	if err := checkCanSign(b); err != nil {
		clear(b)
		return fmt.Errorf("keys of %s: %w: %w", m.destination.Base32(), ErrInvalid, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.secret != nil && bytes.Equal(m.secret(), b) {
		clear(b)
		return nil
	}
	m.replaceLocked(func() []byte { return b })
	return nil
}

// checkCanSign signs with the keys, so that bad keys fail now rather than when a LeaseSet is due.
func checkCanSign(b []byte) error {
	keys, err := i2p.ParseKeys(b)
	if err != nil {
		return err
	}
	_, err = keys.Sign(nil)
	return err
}

// Keys returns a copy of the keys, or false if there are none. Lock does not clear the copy. Keep
// it until Changed fires, since keys sign faster after their first use.
func (m *Memory) Keys() (*i2p.Keys, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.secret == nil {
		return nil, false
	}
	keys, err := i2p.ParseKeys(m.secret())
	return keys, err == nil
}

// Lock overwrites and removes the keys. Holders of copies from Keys must drop them when Changed
// fires.
func (m *Memory) Lock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.secret != nil {
		m.replaceLocked(nil)
	}
}

func (m *Memory) replaceLocked(next func() []byte) {
	if m.secret != nil {
		clear(m.secret())
	}
	m.secret = next
	close(m.changed)
	m.changed = make(chan struct{})
}

// Changed returns a channel that is closed when the keys next change, by Lock or by Set with
// other keys. Call it before Keys, so that no change is missed.
func (m *Memory) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// String names the Destination of the keys.
func (m *Memory) String() string { return "keys of " + m.destination.Base32() }

// GoString keeps the keys out of %#v.
func (m *Memory) GoString() string { return "keystore.Memory{" + m.destination.Base32() + "}" }

// MarshalText keeps the keys out of JSON and of structured logs.
func (m *Memory) MarshalText() ([]byte, error) { return []byte(m.String()), nil }
