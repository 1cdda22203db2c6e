package ratchet

import (
	"encoding/binary"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A side is one Destination in a test, with its session to the other.
type side struct {
	*Sessions
	keys    *i2p.Keys
	signed  *i2p.LeaseSet2
	session *Session
	got     map[uint32]int
	m       Message
	oneKey  bool // its LeaseSets list one key for all types
}

func newSide(t tester, config Config) *side {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	s := &side{keys: keys, got: map[uint32]int{}}
	s.start(t, config)
	return s
}

// start creates the side's Sessions, initially or after a restart.
func (s *side) start(t tester, config Config) {
	t.Helper()
	sessions, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	s.Sessions = sessions
	s.publish(t)
}

// publish signs a new LeaseSet.
func (s *side) publish(t tester) {
	t.Helper()
	now := time.Now().Truncate(time.Second)
	if s.signed != nil && !now.After(s.signed.Published) {
		now = s.signed.Published.Add(time.Second)
	}
	keys := s.Keys()
	for i := range keys {
		if s.oneKey {
			keys[i].Key = s.key.PublicKey().Bytes()
		}
	}
	s.signed = &i2p.LeaseSet2{Destination: s.keys.Destination, Offline: s.keys.Offline, Published: now, Expires: now.Add(10 * time.Minute), Keys: keys,
		Leases: []i2p.Lease{{Gateway: i2p.Hash{1}, Tunnel: 7, End: now.Add(10 * time.Minute)}}}
	signed, err := s.signed.Sign(s.keys)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.SetLeaseSet(signed); err != nil {
		t.Fatal(err)
	}
}

func (s *side) dial(t tester, other *side) {
	t.Helper()
	x, err := s.To(other.signed)
	if err != nil {
		t.Fatal(err)
	}
	s.session = x
}

// clove returns the cloves of a test's message number i.
func clove(i uint32) []Clove {
	return []Clove{{Delivery: ToDestination, To: i2p.Hash{1}, Type: TypeData, Body: binary.BigEndian.AppendUint32(nil, i)}}
}

func (s *side) seal(t tester, i uint32, o Options) []byte {
	t.Helper()
	b, err := s.session.Seal(nil, clove(i), o)
	if err != nil {
		t.Fatalf("Seal: %v", err)
	}
	return b
}

// open opens a message, and makes the sender's session the one that the side replies on.
func (s *side) open(t tester, garlic []byte) *Message {
	t.Helper()
	if err := s.Open(garlic, &s.m); err != nil {
		t.Fatalf("Open of %d bytes: %v", len(garlic), err)
	}
	s.record(t)
	return &s.m
}

func (s *side) record(t tester) {
	t.Helper()
	s.session = s.m.Session
	for _, c := range s.m.Cloves {
		if c.Delivery != ToDestination || c.To != (i2p.Hash{1}) || c.Type != TypeData || len(c.Body) != 4 {
			t.Fatalf("received a clove that was not sent: %+v", c)
		}
		s.got[binary.BigEndian.Uint32(c.Body)]++
	}
}

// A tester is a test, a benchmark or one run of a property test.
type tester interface {
	Helper()
	Fatal(...any)
	Fatalf(string, ...any)
}
