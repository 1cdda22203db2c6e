package streamrecord

import (
	"bytes"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// TestOrdinaryRecordKeepsItsFormat checks the bytes that releases have stored.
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

// TestRoundTrip has each field of the extension by itself.
func TestRoundTrip(t *testing.T) {
	peer := testkit.Must(i2p.GenerateKeys()).Destination
	for _, want := range []Record{
		{Peer: peer},
		{Peer: peer, Generation: 3},
		{Peer: peer, Released: true},
		{Peer: peer, Download: []byte("abc")},
	} {
		got, err := Parse(want.Bytes())
		if err != nil || got.Generation != want.Generation || got.Released != want.Released || !bytes.Equal(got.Download, want.Download) {
			t.Errorf("Parse = %+v, %v; want %+v", got, err, want)
		}
	}
}

func TestParseRefusesDamage(t *testing.T) {
	whole := Record{Peer: testkit.Must(i2p.GenerateKeys()).Destination}.Bytes()
	for size := range len(whole) {
		if _, err := Parse(whole[:size]); err == nil {
			t.Errorf("Parse of the first %d bytes succeeds, want an error", size)
		}
	}
	whole[0]++
	if _, err := Parse(whole); err == nil {
		t.Error("Parse of another version succeeds, want an error")
	}
}

func TestSupersedes(t *testing.T) {
	peer, other := testkit.Must(i2p.GenerateKeys()).Destination, testkit.Must(i2p.GenerateKeys()).Destination
	own := Record{PeerID: 1, Peer: peer, Generation: 1}
	for name, test := range map[string]struct {
		record Record
		want   bool
	}{
		"later generation":   {Record{PeerID: 1, Peer: peer, Generation: 2}, true},
		"same generation":    {own, false},
		"earlier generation": {Record{PeerID: 1, Peer: peer}, false},
		"another stream":     {Record{PeerID: 2, Peer: peer, Generation: 2}, false},
		"another peer":       {Record{PeerID: 1, Peer: other, Generation: 2}, false},
	} {
		if got := test.record.Supersedes(own); got != test.want {
			t.Errorf("%s: Supersedes = %v, want %v", name, got, test.want)
		}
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
