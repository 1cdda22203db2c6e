package dispatch

import (
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

func TestMergedDownloadIsReset(t *testing.T) {
	table := newTestTable()
	table.merge(streamID, downloadRecord(0))
	table.sweep(0, heir)

	orphan, _ := table.sweep(timeout, heir)
	if orphan == nil {
		t.Fatal("the stream was not adopted")
	}
	if r := testkit.Must(streamrecord.Parse(orphan)); len(r.Download) > 0 {
		t.Errorf("the heir got a checkpoint of %d bytes, want none", len(r.Download))
	}
}

func TestMergeSparesClaimedStreams(t *testing.T) {
	for _, isClaimedFirst := range []bool{true, false} {
		table := newTestTable()
		if isClaimedFirst {
			table.claim(first, downloadRecord(0))
		}
		table.merge(streamID, downloadRecord(0))
		table.sweep(0, heir, first.session)
		if !isClaimedFirst {
			table.claim(first, downloadRecord(0))
		}

		if orphan, _ := table.sweep(time.Hour, heir, first.session); orphan != nil {
			t.Errorf("claimed first: %v; the stream was adopted, want it left to its backend", isClaimedFirst)
		}
		if len(table.byID[streamID].Download) == 0 {
			t.Errorf("claimed first: %v; the stream has lost its checkpoint", isClaimedFirst)
		}
	}
}

// TestReopenedOrphanIsDisowned has a visitor that has missed its SYN reply, and repeats its SYN to another backend.
func TestReopenedOrphanIsDisowned(t *testing.T) {
	opening := streamrecord.Record{PeerID: peerID, Peer: visitor}
	established := streamrecord.Record{GotReply: true, PeerID: peerID, Peer: visitor}
	unrelated := streamrecord.Record{GotReply: true, PeerID: peerID + 1, Peer: visitor}
	second := claimant{session: "second", hasTag: true}

	for _, test := range []struct {
		name          string
		orphan, other streamrecord.Record
		want          bool
	}{
		{"the same stream", opening, established, true},
		{"another stream of the visitor", opening, unrelated, false},
		{"an orphan whose visitor has its reply", established, established, false},
	} {
		table := newTestTable()
		table.claim(first, test.orphan)
		table.sweep(0, heir)
		table.sweep(timeout, heir)
		table.claimLocked(second, streamID+1, newStream(test.other.Bytes()))

		if _, taken := table.sweep(0, heir, second.session); (taken != nil) != test.want {
			t.Errorf("%s: the adopter must disown the orphan: %v, want %v", test.name, taken != nil, test.want)
		}
	}
}
