package ownership

import (
	"context"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"time"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/i2p/ratchet"
)

// The owner sends its sessions with visitors, as they change, to all that stand by: through the
// leader, which has the Destination's key anyway. They are sealed, and who stands by can't open them: the
// key comes with the ownership.

const (
	// settle is how long a change waits for others that belong to it: a copy is that much older than
	// the time that it takes on its way.
	settle = 5 * time.Millisecond
	// maxCopied is how much goes at once, in bytes.
	maxCopied = 64 << 10
)

// A sealedValue is one that the owner sent.
type sealedValue struct {
	value []byte
	fresh bool // it came since the last time that the copies were whole
}

// copies are what a backend has that stands by.
type copies struct {
	generation uint64
	values     map[uint64]sealedValue
	sessions   int // among the values
}

// take adds what has changed.
func (c *copies) take(m *clusterpb.Sessions) {
	if c.values == nil || c.generation != m.GetGeneration() {
		*c = copies{generation: m.GetGeneration(), values: map[uint64]sealedValue{}}
	}
	for _, v := range m.GetValues() {
		if c.remove(v.GetKey()); len(v.GetValue()) > 0 {
			if c.values[v.GetKey()] = (sealedValue{v.GetValue(), true}); ratchet.IsSession(v.GetKey()) {
				c.sessions++
			}
		}
	}
	if !m.GetWhole() {
		return
	}
	for key, v := range c.values {
		if !v.fresh { // it was deleted while no message of it came
			c.remove(key)
			continue
		}
		c.values[key] = sealedValue{value: v.value}
	}
}

func (c *copies) remove(key uint64) {
	if _, known := c.values[key]; known && ratchet.IsSession(key) {
		c.sessions--
	}
	delete(c.values, key)
}

func (o Ownership) cipher() (cipher.AEAD, error) {
	key, err := o.Secret("copies of sessions")
	if err != nil {
		return nil, err
	}
	return chacha20poly1305.NewX(key[:])
}

// open returns what the owner before had. Numbers of owners begin again with the cluster's state, so
// copies from before that are of no use. Neither is one that can't be opened.
func (c *copies) open(o Ownership) (map[uint64][]byte, error) {
	aead, err := o.cipher()
	if err != nil || c.generation != o.Generation {
		return nil, err
	}
	values := make(map[uint64][]byte, len(c.values))
	for key, v := range c.values {
		if len(v.value) < aead.NonceSize() {
			continue
		}
		nonce, sealed := v.value[:aead.NonceSize()], v.value[aead.NonceSize():]
		if value, err := aead.Open(nil, nonce, sealed, binary.BigEndian.AppendUint64(nil, key)); err == nil {
			values[key] = value
		}
	}
	return values, nil
}

// Copy sends what changes in store to the backends that stand by, until ctx ends. The owner calls it
// once, with the store that its Sessions are in.
func (c *Client) Copy(ctx context.Context, o Ownership, store *ratchet.CopyStore) error {
	aead, err := o.cipher()
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		var l *line
		if !c.await(ctx, func() bool { l = c.line; return l != nil && l.copies }) {
			return nil
		}
		if l.copied != o.Number { // another line, to backends that may have nothing yet
			l.copied = o.Number
			store.ChangeAll()
		}
		select {
		case <-l.copyAll:
			store.ChangeAll()
		case <-store.Changed():
		case <-l.done:
			continue
		case <-ctx.Done():
			return nil
		}
		select {
		case <-time.After(settle):
		case <-ctx.Done():
			return nil
		}
		changes, whole := store.Changes(maxCopied)
		m := &clusterpb.Sessions{Generation: o.Generation, Number: o.Number, Whole: whole}
		for key, value := range changes {
			v := &clusterpb.SessionValue{Key: key}
			if value != nil {
				nonce := make([]byte, aead.NonceSize(), aead.NonceSize()+len(value)+aead.Overhead())
				rand.Read(nonce)
				v.Value = aead.Seal(nonce, nonce, value, binary.BigEndian.AppendUint64(nil, key))
			}
			m.Values = append(m.Values, v)
		}
		if l.send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Sessions{Sessions: m}}) != nil {
			continue // the next line begins with all of them
		}
		select {
		case <-l.passed:
		case <-l.done:
		case <-ctx.Done():
		}
	}
	return nil
}
