package i2cp

import (
	"bytes"
	"crypto/ecdh"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
)

// RequestVariableLeaseSet lists a session's inbound tunnels and asks for a LeaseSet, which the
// client sends with CreateLeaseSet2. i2pd closes the connection if none comes within 10 s.
type RequestVariableLeaseSet struct {
	Session uint16
	// Leases holds at most 255 leases, with expiry times in milliseconds.
	Leases []i2p.Lease
}

// AppendFrame appends m as a frame.
func (m RequestVariableLeaseSet) AppendFrame(b []byte) ([]byte, error) {
	start := len(b)
	b = binary.BigEndian.AppendUint16(beginFrame(b, TypeRequestVariableLeaseSet), m.Session)
	if len(m.Leases) > 255 {
		return endFrame(b, start, fmt.Errorf("%d leases: %w", len(m.Leases), ErrTooBig))
	}
	b = append(b, byte(len(m.Leases)))
	for _, lease := range m.Leases {
		b = lease.AppendLease(b)
	}
	return endFrame(b, start, nil)
}

// ParseRequestVariableLeaseSet reads the body of a RequestVariableLeaseSet.
func ParseRequestVariableLeaseSet(body []byte) (RequestVariableLeaseSet, error) {
	c := cursor{rest: body}
	m := RequestVariableLeaseSet{Session: c.uint16()}
	for n := c.uint8(); n > 0 && c.err == nil; n-- {
		if b := c.take(i2p.LeaseSize); b != nil {
			var lease i2p.Lease
			lease, c.err = i2p.ParseLease(b)
			m.Leases = append(m.Leases, lease)
		}
	}
	return m, c.done(TypeRequestVariableLeaseSet)
}

// A PrivateKey decrypts messages to the LeaseSet's public key at the same position. An X25519
// key has 32 bytes, little-endian.
type PrivateKey struct {
	Type i2p.CryptoType
	Key  []byte
}

// String keeps the key out of logs.
func (k PrivateKey) String() string { return fmt.Sprintf("private key of type %d", k.Type) }

// GoString keeps the key out of logs.
func (k PrivateKey) GoString() string { return k.String() }

// CreateLeaseSet2 gives the router a signed LeaseSet2.
type CreateLeaseSet2 struct {
	Session uint16
	// LeaseSet is signed and encoded, without the netDB's type byte.
	LeaseSet []byte
	// Keys are the private keys for the LeaseSet's encryption keys, in the same order.
	Keys []PrivateKey
}

// AppendFrame appends m as a frame. It does not check the LeaseSet.
func (m CreateLeaseSet2) AppendFrame(b []byte) ([]byte, error) {
	start := len(b)
	b = binary.BigEndian.AppendUint16(beginFrame(b, TypeCreateLeaseSet2), m.Session)
	b = append(append(b, i2p.StoreLeaseSet2), m.LeaseSet...)
	if len(m.Keys) > i2p.MaxEncryptionKeys {
		return endFrame(b, start, fmt.Errorf("%d private keys: %w", len(m.Keys), ErrTooBig))
	}
	b = append(b, byte(len(m.Keys)))
	for _, key := range m.Keys {
		b = binary.BigEndian.AppendUint16(b, uint16(key.Type))
		b = binary.BigEndian.AppendUint16(b, uint16(len(key.Key)))
		b = append(b, key.Key...)
	}
	return endFrame(b, start, nil)
}

// ParseCreateLeaseSet2 reads the body of a CreateLeaseSet2. LeaseSet and Keys alias body. It checks
// the LeaseSet's form, but not its signature. For types other than LeaseSet2 it returns
// i2p.ErrUnsupported.
func ParseCreateLeaseSet2(body []byte) (CreateLeaseSet2, error) {
	c := cursor{rest: body}
	m := CreateLeaseSet2{Session: c.uint16()}
	if kind := c.uint8(); c.err == nil && kind != i2p.StoreLeaseSet2 {
		c.err = fmt.Errorf("LeaseSet of type %d: %w", kind, i2p.ErrUnsupported)
	}
	if c.err == nil {
		var n int
		_, n, c.err = i2p.ParseLeaseSet2(c.rest)
		m.LeaseSet = c.take(n)
	}
	for n := c.uint8(); n > 0 && c.err == nil; n-- {
		key := PrivateKey{Type: i2p.CryptoType(c.uint16())}
		key.Key = c.take(int(c.uint16()))
		m.Keys = append(m.Keys, key)
	}
	return m, c.done(TypeCreateLeaseSet2)
}

// maxAhead is how far ahead of a router's clock a LeaseSet and its leases may expire. i2pd silently
// drops a LeaseSet that expires later, and then closes the session after ten seconds without an
// answer. It also drops a LeaseSet that was published over 12 minutes ago, but that needs no
// separate check: a LeaseSet's lifetime is at most 11 minutes.
const maxAhead = 12 * time.Minute

// checkLeaseSet refuses LeaseSets that a router would refuse: i2pd silently, Java I2P by
// disconnecting. All errors are ErrInvalidLeaseSet.
func checkLeaseSet(b []byte, keys []PrivateKey, dest i2p.Destination, now time.Time) (*i2p.LeaseSet2, error) {
	ls, n, err := i2p.ParseLeaseSet2(b)
	if err == nil && n != len(b) {
		err = fmt.Errorf("%d trailing bytes", len(b)-n)
	}
	if err == nil && ls.Destination != dest {
		err = fmt.Errorf("the LeaseSet's Destination differs from the session's")
	}
	if err == nil {
		err = checkDates(ls, now)
	}
	if err == nil {
		err = checkKeys(ls, keys)
	}
	if err == nil {
		err = ls.Verify()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidLeaseSet, err)
	}
	return ls, nil
}

func checkDates(ls *i2p.LeaseSet2, now time.Time) error {
	switch lifetime := ls.Expires.Sub(now); {
	case lifetime <= 0:
		return fmt.Errorf("expired %v ago", -lifetime)
	case lifetime > maxAhead:
		return fmt.Errorf("expires in %v, routers accept %v", lifetime, maxAhead)
	}
	for i, lease := range ls.Leases {
		if remaining := lease.End.Sub(now); remaining > maxAhead {
			return fmt.Errorf("lease %d expires in %v, routers accept %v", i, remaining, maxAhead)
		}
	}
	return nil
}

// checkKeys checks that the private keys match the LeaseSet's public keys. Only X25519 keys are
// compared by value.
func checkKeys(ls *i2p.LeaseSet2, keys []PrivateKey) error {
	if len(keys) != len(ls.Keys) {
		return fmt.Errorf("%d private keys for %d public ones", len(keys), len(ls.Keys))
	}
	for i, key := range keys {
		if key.Type != ls.Keys[i].Type {
			return fmt.Errorf("private key %d has type %d, but the public key has type %d", i, key.Type, ls.Keys[i].Type)
		}
		if key.Type != i2p.CryptoX25519 {
			continue
		}
		private, err := ecdh.X25519().NewPrivateKey(key.Key)
		if err != nil {
			return fmt.Errorf("private key %d of %d bytes is not an X25519 key", i, len(key.Key))
		}
		if !bytes.Equal(private.PublicKey().Bytes(), ls.Keys[i].Key) {
			return fmt.Errorf("private key %d does not belong to the public one", i)
		}
	}
	return nil
}
