package ledger_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
)

func TestBlocks(t *testing.T) {
	site, now := ledgertest.Hash(1), time.Unix(1_800_000_000, 0)
	forGood, forAnHour, other := ledgertest.Hash(2), ledgertest.Hash(3), ledgertest.Hash(4)
	s := applyAll(t, ledger.Block(site, forGood, time.Time{}, now), ledger.Block(site, forAnHour, now.Add(time.Hour), now))
	want := map[i2p.Hash]time.Time{forGood: {}, forAnHour: now.Add(time.Hour)}
	decoded, err := ledger.Decode(ledgertest.Encode(t, s))
	if err != nil || decoded.Version != ledger.BlocksVersion || !reflect.DeepEqual(decoded.Destination(site).Blocks, want) {
		t.Fatalf("decoded state = %+v, %v; want version 6 with blocks %v", decoded, err, want)
	}
	later, _, err := s.Apply(1, ledger.Unblock(site, forGood, now.Add(time.Hour)))
	if err != nil || later.Destination(site).Blocks != nil || len(s.Destination(site).Blocks) != 2 {
		t.Errorf("blocks after an hour and Unblock = %v, %v; want none, and the earlier state unchanged", later.Destination(site).Blocks, err)
	}

	tooOld := ledger.Block(site, other, time.Time{}, now)
	tooOld.Version = ledger.BlocksVersion - 1
	checkRefused(t, s, 1, tooOld, ledger.ErrInvalid)
	snapshot := s.ToPB()
	snapshot.Version = ledger.BlocksVersion - 1
	if _, err := ledger.FromPB(snapshot); err == nil {
		t.Error("a snapshot of version 5 with blocks was accepted")
	}
	for i := 0; len(decoded.Destination(site).Blocks) < ledger.MaxBlocks; i++ {
		decoded.Destination(site).Blocks[i2p.Hash{0xff, byte(i), byte(i >> 8)}] = time.Time{}
	}
	checkRefused(t, decoded, 1, ledger.Block(site, other, time.Time{}, now), ledger.ErrInvalid)
}
