package tunnel

import (
	"encoding/binary"
	"testing"
)

// TestSnapshotFormat fails if a snapshot changes without a new snapshotVersion.
func TestSnapshotFormat(t *testing.T) {
	got := [3]int{snapshotVersion, binary.Size(savedHeader{}), binary.Size(savedHop{})}
	if want := [3]int{1, 124, 128}; got != want {
		t.Errorf("version, size of a header and size of a hop = %v, want %v", got, want)
	}
}

func FuzzSnapshot(f *testing.F) {
	for _, header := range []savedHeader{{Inbound: true, HasEdge: true, RouteLength: 4}, {Side: firstOutboundSide, RouteLength: 1}, {Side: 9}} {
		b, _ := binary.Append([]byte{snapshotVersion}, binary.BigEndian, header)
		b, _ = binary.Append(b, binary.BigEndian, make([]savedHop, header.RouteLength))
		f.Add(b)
		f.Add(b[:len(b)-1])
	}
	f.Fuzz(func(t *testing.T, snapshot []byte) {
		saved, _ := parseSnapshot(snapshot)
		for _, s := range saved {
			if len(s.publicHops()) == 0 || int(s.Side) > len(new(Pool).sides()) {
				t.Errorf("parsed %+v, want public hops and a known side", s.savedHeader)
			}
		}
	})
}
