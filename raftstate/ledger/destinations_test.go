package ledger_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

func TestAddedDestinations(t *testing.T) {
	first, shop, s := i2p.Hash{1}, i2p.Hash{2}, ledger.New()
	apply := func(want error, cmd *statepb.Command) {
		t.Helper()
		var err error
		if s, _, err = s.Apply(1, cmd); !errors.Is(err, want) {
			t.Fatalf("%v: got error %v, want %v", cmd, err, want)
		}
		encoded, _ := s.Encode()
		decoded, err := ledger.Decode(encoded)
		if err != nil {
			t.Fatalf("%v: decode: %v", cmd, err)
		}
		if reencoded, _ := decoded.Encode(); !bytes.Equal(reencoded, encoded) {
			t.Fatalf("%v: the snapshot changed in a round trip", cmd)
		}
	}
	issue := func(seq uint32) *statepb.Command {
		return ledger.InScope(shop, ledger.Issue(shop, ledger.Record{Seq: uint64(seq), Published: seq, Expires: 100, Frontend: "a"}))
	}
	attach := ledger.InScope(shop, ledger.PutFrontend("a", shop, ledger.Roles{Member: true}))
	apply(nil, ledger.PutFrontend("a", first, ledger.Roles{Publisher: true}))
	apply(nil, ledger.PutFrontend("drained", first, ledger.Roles{}))
	apply(ledger.ErrUnknownDestination, attach)
	apply(nil, ledger.AddDestination(shop, "shop"))
	apply(ledger.ErrInvalid, ledger.AddDestination(i2p.Hash{3}, "shop"))
	apply(ledger.ErrInvalid, ledger.InScope(shop, ledger.SetEpoch(first, 1, "")))
	apply(ledger.ErrInvalid, &statepb.Command{Version: 3, Op: attach.GetOp(), Scope: attach.GetScope()})
	apply(nil, attach)
	apply(nil, ledger.InScope(shop, ledger.ReportPool("a", ledger.Pool{Up: true})))
	apply(nil, issue(1))
	if f := s.Frontends["a"]; f.Pool.Up || !f.Roles.Publisher {
		t.Errorf("frontend of the first Destination = %+v, want it unchanged", f)
	}
	if all := s.Scoped(shop).Frontends; len(all) != 2 || !all["a"].Pool.Up || all["drained"].Destination != shop {
		t.Errorf("frontends of the added Destination = %+v, want \"a\" up and \"drained\" inherited", all)
	}

	apply(nil, ledger.RemoveDestination(shop))
	apply(ledger.ErrUnknownDestination, issue(2))
	apply(nil, ledger.AddDestination(shop, "store"))
	apply(nil, attach)
	apply(ledger.ErrStale, issue(1))
	apply(nil, issue(2))
}
