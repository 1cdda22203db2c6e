package ownership_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

// TestCheckpointsAreCopiedImmediately changes a stream's record twice, and then loses the owner. A visitor can pass
// a download's earlier checkpoint within a second, so the successor must have the later one.
func TestCheckpointsAreCopiedImmediately(t *testing.T) {
	const key = 1<<63 | 7<<2 | 2
	if id, ok := ratchet.RecordID(key); !ok || id != 7 {
		t.Fatalf("RecordID(%#x) = %d, %v; want 7, true", uint64(key), id, ok)
	}
	peer := testkit.Must(i2p.GenerateKeys()).Destination
	page := func(gotReply bool) []byte { return streamrecord.Record{Peer: peer, GotReply: gotReply}.Bytes() }
	download := func(checkpoint byte) []byte {
		return streamrecord.Record{Peer: peer, Download: []byte{checkpoint}}.Bytes()
	}

	for _, test := range []struct {
		name                string
		first, second, want []byte
	}{
		{"a download's record does not wait", download(1), download(2), download(2)},
		{"a page's record waits", page(false), page(true), page(false)},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, balancers := startCluster(t, 1)
				owner := join(ctx, t, balancers, "owner")
				ownership := await(ctx, t, "the first backend is the owner", owner.began)
				standby := join(ctx, t, balancers, "standby")
				store := ratchet.NewCopyStore(nil)
				go owner.Copy(ctx, ownership, store)
				time.Sleep(5 * time.Second)

				for _, record := range [][]byte{test.first, test.second} {
					testkit.Check(t, store.Put(key, record))
					time.Sleep(50 * time.Millisecond)
				}
				owner.disconnect(true)

				got := await(ctx, t, "the standby is the owner", standby.began).Sessions[key]
				if !bytes.Equal(got, test.want) {
					t.Errorf("the successor has the record %x, want %x", got, test.want)
				}
			})
		})
	}
}
