package streamrecord

import (
	"bytes"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/testkit"
)

// TestOrdinaryRecordKeepsItsFormat checks the bytes that earlier releases write and store.
func TestOrdinaryRecordKeepsItsFormat(t *testing.T) {
	peer := testkit.Must(i2p.GenerateKeys()).Destination
	r := Record{GotReply: true, PeerID: 0x01020304, LocalPort: 80, PeerPort: 7, Peer: peer}
	want := peer.AppendTo([]byte{1, 1, 1, 2, 3, 4, 0, 80, 0, 7})
	if got := r.Bytes(); !bytes.Equal(got, want) {
		t.Errorf("record = %x, want %x", got, want)
	}

	r.Generation = 2
	r.Released = true
	r.Download = []byte("abc")
	if got, want := r.Bytes(), append(want, 0, 2, 1, 'a', 'b', 'c'); !bytes.Equal(got, want) {
		t.Errorf("record of a download = %x, want %x", got, want)
	}
}

func FuzzParse(f *testing.F) {
	r := Record{PeerID: 1, Peer: testkit.Must(i2p.GenerateKeys()).Destination}
	f.Add(r.Bytes())
	r.Generation = 1
	r.Download = []byte("abc")
	f.Add(r.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := Parse(b)
		if err != nil {
			return
		}
		again, err := Parse(r.Bytes())
		if err != nil || !again.IsSameStream(r) || again.Generation != r.Generation || !bytes.Equal(again.Download, r.Download) {
			t.Errorf("after a round trip: %+v, %v; want %+v", again, err, r)
		}
	})
}
