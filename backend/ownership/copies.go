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

// The owner sends its sessions with visitors to all standby backends as they change. The copies
// pass through the leader, which has the Destination's key anyway. They are encrypted, and a
// standby cannot decrypt them until it becomes the owner and receives the key.

const (
	// batchDelay is how long a change waits to be batched with related changes. A standby's copy
	// lags behind the owner by this delay plus the transit time.
	batchDelay = 5 * time.Millisecond
	// maxBatchBytes is the maximum size of one batch.
	maxBatchBytes = 64 << 10
)

// A sealedValue is an encrypted value received from the owner.
type sealedValue struct {
	value []byte
	fresh bool // received since the end of the last full copy
}

// A lineage tracks which generations of the cluster's state count their owners together. Sessions
// may pass only between such owners, because two owners with the same number would use the same
// nonces. A restore into a running cluster begins a generation and continues the count. An offline
// restore resets the count to the backup's, but also ends every connection. So the generations that
// one connection reports belong together, and any other change begins a new lineage.
type lineage struct {
	id         uint64
	generation uint64 // the latest
}

// observe records a generation received on l, and returns its lineage.
func (n *lineage) observe(l *leaderConn, generation uint64) uint64 {
	if !l.hasLineage && generation != n.generation {
		*n = lineage{id: n.id + 1}
	}
	l.hasLineage, n.generation = true, max(n.generation, generation)
	return n.id
}

// copies holds the values that a standby has received.
type copies struct {
	lineage  uint64
	values   map[uint64]sealedValue
	sessions int // number of values that are sessions
}

// apply applies a batch of changes.
func (c *copies) apply(m *clusterpb.Sessions, lineage uint64) {
	if c.values == nil || c.lineage != lineage {
		*c = copies{lineage: lineage, values: map[uint64]sealedValue{}}
	}
	for _, v := range m.GetValues() {
		if c.remove(v.GetKey()); len(v.GetValue()) > 0 {
			c.values[v.GetKey()] = (sealedValue{v.GetValue(), true})
			if ratchet.IsSession(v.GetKey()) {
				c.sessions++
			}
		}
	}
	if !m.GetWhole() {
		return
	}
	for key, v := range c.values {
		if !v.fresh { // the value was deleted, but the deletion was missed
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

// open decrypts the previous owner's values. It discards values that cannot be decrypted. It also
// discards all copies from another lineage.
func (c *copies) open(o Ownership) (map[uint64][]byte, error) {
	aead, err := o.cipher()
	if err != nil || c.lineage != o.lineage {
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

// inherit returns the sessions to resume when this backend next becomes the owner. They
// are the copies, or the backend's own sessions if it succeeds itself, as it does after a restore.
func (c *Client) inherit(previous, next Ownership) map[uint64][]byte {
	c.mu.Lock()
	copied, store := c.copies, c.store
	c.store = nil
	if next.Number != 0 {
		c.copies = copies{}
	}
	c.mu.Unlock()
	if next.Number == 0 {
		return nil
	}
	sessions, err := copied.open(next)
	if len(sessions) == 0 && store != nil && next.lineage == previous.lineage && next.Number > previous.Number {
		sessions, err = store.Take()
	}
	if err != nil {
		c.log.Error("cannot restore the previous owner's sessions", "err", err)
	}
	return sessions
}

// Copy sends the changes in store to the standbys until ctx is canceled. The owner calls it once,
// with the store that holds its Sessions.
func (c *Client) Copy(ctx context.Context, o Ownership, store *ratchet.CopyStore) error {
	aead, err := o.cipher()
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.store = store
	c.mu.Unlock()
	for ctx.Err() == nil {
		var l *leaderConn
		if !c.await(ctx, func() bool { l = c.conn; return l != nil && l.hasStandbys }) {
			return nil
		}
		if l.copiedOwner != o.Number { // a new connection: the standbys may have nothing yet
			l.copiedOwner = o.Number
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
		case <-time.After(batchDelay):
		case <-ctx.Done():
			return nil
		}
		changes, whole := store.Changes(maxBatchBytes)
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
			continue // the next connection starts with a full copy
		}
		select {
		case <-l.forwarded:
		case <-l.done:
		case <-ctx.Done():
		}
	}
	return nil
}
