package dispatch

import (
	"testing"
	"time"

	"github.com/onelease/onelease/internal/protocol/streamrecord"
	"github.com/onelease/onelease/internal/testkit"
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
