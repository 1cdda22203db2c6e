package i2np

import (
	"bytes"
	"crypto/ecdh"
	"crypto/rand"
	"reflect"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

var at = time.Unix(1_700_000_000, 0)

func TestMessage(t *testing.T) {
	m := Message{Type: TypeData, ID: 7, Expires: at, Body: []byte("text")}
	long, err := Parse(m.AppendTo(nil))
	if err != nil || !reflect.DeepEqual(long, m) {
		t.Errorf("Parse = %+v, %v; want %+v", long, err, m)
	}
	short, err := ParseShort(m.AppendShort(nil))
	if err != nil || !reflect.DeepEqual(short, m) {
		t.Errorf("ParseShort = %+v, %v; want %+v", short, err, m)
	}
	changed := m.AppendTo(nil)
	changed[len(changed)-1]++
	if _, err := Parse(changed); err == nil {
		t.Error("Parse with a wrong checksum succeeded, want an error")
	}
}

func TestNetDB(t *testing.T) {
	key, gateway := i2p.Hash{1}, i2p.Hash{2}
	for _, s := range []DatabaseStore{
		{Key: key, Type: i2p.StoreLeaseSet2, Data: []byte("entry")},
		{Key: key, Type: i2p.StoreLeaseSet2, Token: 5, Tunnel: 6, Gateway: gateway, Data: []byte("entry")},
	} {
		if got, err := ParseDatabaseStore(s.Body()); err != nil || !reflect.DeepEqual(got, s) {
			t.Errorf("ParseDatabaseStore = %+v, %v; want %+v", got, err, s)
		}
	}
	for _, l := range []DatabaseLookup{
		{Key: key, Kind: LookupRouterInfo, Gateway: gateway},
		{Key: key, Kind: LookupLeaseSet, Gateway: gateway, Tunnel: 9, Excluded: []i2p.Hash{{3}, {4}}, Reply: &ReplyKey{Key: [32]byte{5}, Tag: [8]byte{6}}},
	} {
		if got, err := ParseDatabaseLookup(l.Body()); err != nil || !reflect.DeepEqual(got, l) {
			t.Errorf("ParseDatabaseLookup = %+v, %v; want %+v", got, err, l)
		}
	}
	r := SearchReply{Key: key, Peers: []i2p.Hash{{7}, {8}}, From: gateway}
	if got, err := ParseSearchReply(r.Body()); err != nil || !reflect.DeepEqual(got, r) {
		t.Errorf("ParseSearchReply = %+v, %v; want %+v", got, err, r)
	}
	s := DeliveryStatus{ID: 1, At: at}
	if got, err := ParseDeliveryStatus(s.Body()); err != nil || !reflect.DeepEqual(got, s) {
		t.Errorf("ParseDeliveryStatus = %+v, %v; want %+v", got, err, s)
	}
}

func TestStoredRouterInfo(t *testing.T) {
	keys, err := i2p.GenerateRouterKeys()
	if err != nil {
		t.Fatal(err)
	}
	ri, err := i2p.SignRouterInfo(i2p.RouterInfo{Published: at, Options: i2p.Mapping{"netId": "99"}}, keys)
	if err != nil {
		t.Fatal(err)
	}
	s := DatabaseStore{Key: ri.Hash(), Data: StoredRouterInfo(ri)}
	if got, err := s.RouterInfo(); err != nil || !bytes.Equal(got.Bytes(), ri.Bytes()) {
		t.Errorf("RouterInfo = %v, %v; want the stored one", got, err)
	}
	s.Key[0]++
	if _, err := s.RouterInfo(); err == nil {
		t.Error("RouterInfo under another router's key succeeded, want an error")
	}
}

func TestGarlic(t *testing.T) {
	cloves := []Clove{
		{Message: Message{Type: TypeData, ID: 1, Expires: at, Body: []byte("one")}},
		{Delivery: ToTunnel, To: i2p.Hash{1}, Tunnel: 2, Message: Message{Type: TypeData, ID: 2, Expires: at, Body: []byte("two")}},
		{Delivery: ToRouter, To: i2p.Hash{3}, Message: Message{Type: TypeData, ID: 3, Expires: at, Body: []byte("three")}},
	}
	private, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	m, err := SealForRouter([32]byte(private.PublicKey().Bytes()), cloves...)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := OpenForRouter(private, m.Body); err != nil || !reflect.DeepEqual(got, cloves) {
		t.Errorf("OpenForRouter = %+v, %v; want %+v", got, err, cloves)
	}
	key := ReplyKey{Key: [32]byte{1}, Tag: [8]byte{2}}
	m = SealTagged(key, cloves...)
	if tag, ok := TagOf(m.Body); !ok || tag != key.Tag {
		t.Errorf("TagOf = %x, %v; want %x, true", tag, ok, key.Tag)
	}
	if got, err := OpenTagged(key, m.Body); err != nil || !reflect.DeepEqual(got, cloves) {
		t.Errorf("OpenTagged = %+v, %v; want %+v", got, err, cloves)
	}
}

// FuzzParse checks that no input from a neighbour makes a parser panic.
func FuzzParse(f *testing.F) {
	f.Add(New(TypeData, []byte("x")).AppendTo(nil))
	f.Add(DatabaseStore{Token: 1, Data: []byte{0, 1, 0}}.Body())
	f.Add(DatabaseLookup{Tunnel: 1, Excluded: make([]i2p.Hash, 2), Reply: &ReplyKey{}}.Body())
	f.Add(SearchReply{Peers: make([]i2p.Hash, 2)}.Body())
	f.Add(appendClove(nil, Clove{Delivery: ToTunnel, Message: New(TypeData, nil)}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := Parse(b); err == nil && !bytes.Equal(m.AppendTo(nil), b) {
			t.Error("Message does not encode to the parsed bytes")
		}
		if s, err := ParseDatabaseStore(b); err == nil {
			_, _ = s.RouterInfo()
		}
		_, _ = ParseDatabaseLookup(b)
		_, _ = ParseSearchReply(b)
		_, _ = ParseDeliveryStatus(b)
		_, _ = parseCloves(b)
		_, _ = Sealed(b)
	})
}
