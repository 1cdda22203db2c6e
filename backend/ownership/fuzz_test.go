package ownership

import (
	"bytes"
	"encoding/binary"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/clusterpb"
)

// FuzzMessages checks that after any messages an owner has a key, and inherits only values that
// were sealed under their own number.
func FuzzMessages(f *testing.F) {
	const key, value = 7, "a session"
	owner := Ownership{Generation: 1, Number: 2, secret: bytes.Repeat([]byte{1}, 32)}
	aead, err := owner.cipher()
	if err != nil {
		f.Fatal(err)
	}
	nonce := make([]byte, aead.NonceSize())
	sealed := aead.Seal(nonce, nonce, []byte(value), binary.BigEndian.AppendUint64(nil, key))
	encode := func(m *clusterpb.ToBackend) []byte {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		return b
	}
	sessions := encode(&clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Sessions{Sessions: &clusterpb.Sessions{
		Generation: 1, Whole: true,
		Values: []*clusterpb.SessionValue{{Key: key, Value: sealed}, {Key: 8, Value: sealed}, {Key: 9, Value: sealed[:3]}, {Key: 10}},
	}}})
	appointment := encode(&clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Owner{Owner: &clusterpb.Owner{
		Backend: "a", Generation: 1, Number: 2, Key: owner.secret, Secret: owner.secret,
	}}})
	f.Add(sessions, appointment)
	f.Fuzz(func(t *testing.T, first, second []byte) {
		c := New(Config{Name: "a"})
		l := &leaderConn{}
		for _, b := range [][]byte{first, second} {
			var m clusterpb.ToBackend
			if proto.Unmarshal(b, &m) != nil || c.handle(l, &m) != nil {
				break
			}
		}
		if c.Status().Owns && c.owned.Key == nil {
			t.Error("client owns the Destination but has no key")
		}
		owner := owner
		owner.lineage = c.copies.lineage
		values, err := c.copies.open(owner)
		if err != nil {
			t.Fatal(err)
		}
		for k, v := range values {
			if k != key || string(v) != value {
				t.Errorf("inherited %q under number %d, want only the sealed value under its own number", v, k)
			}
		}
	})
}
