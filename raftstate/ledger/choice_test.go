package ledger_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
	"github.com/onelease/onelease/test/testkit"
)

func TestChoiceFollowsTheDestination(t *testing.T) {
	shop, now := i2p.Hash{2}, time.Unix(1_800_000_000, 0)
	first := ledger.Choice{Revision: 1, Machines: []string{"m1", "m2"}, Chosen: "m1"}
	moved := ledger.Choice{
		Revision: 2, Machines: []string{"m2"}, Chosen: "m2", Awaited: true, FailoverDelay: time.Hour,
		MovedFrom: "m1", MoveReason: "m1 was drained", MovedAt: 7,
		Lost: true, StandIn: true, DataDirectories: 2, Counted: true,
	}
	shared := applyAll(t, ledger.AddDestination(shop, "shop"))
	backup := applyAll(t, ledger.AddDestination(shop, "shop"), ledger.PutChoice(shop, first), ledger.DrainBackend("m2", true))
	s := applyAll(t, ledger.AddDestination(shop, "shop"), ledger.PutChoice(shop, first), ledger.PutChoice(shop, moved))

	checkRefused(t, s, 1, ledger.PutChoice(shop, moved), ledger.ErrStale)
	for _, invalid := range []ledger.Choice{
		{},
		{Revision: 3, Machines: []string{""}},
		{Revision: 3, Chosen: "M!"},
		{Revision: 3, MoveReason: "\n"},
		{Revision: 3, FailoverDelay: -time.Second},
	} {
		checkRefused(t, s, 1, ledger.PutChoice(shop, invalid), ledger.ErrInvalid)
	}

	removed, _, err := s.Apply(1, ledger.RemoveDestination(shop))
	testkit.Check(t, err)
	for name, after := range map[string]*ledger.State{
		"removing the Destination":          removed,
		"restoring a backup without a list": shared.Restored(s, now),
		"restoring an older choice":         backup.Restored(s, now),
		"restoring elsewhere":               s.RestoredAlone(now),
	} {
		after = testkit.Must(ledger.Decode(testkit.Must(after.Encode())))
		if after.IsDrained(moved.Chosen) {
			t.Errorf("after %s, the chosen backend is drained", name)
		}
		if got := after.Destination(shop).Choice; !reflect.DeepEqual(got, moved) || after.Version < ledger.ChoiceVersion {
			t.Errorf("after %s: %+v in version %d, want %+v in version %d", name, got, after.Version, moved, ledger.ChoiceVersion)
		}
	}
}

// Replicas diverge unless every release stores the same bytes for a reason.
func TestChoiceKeepsAnyReason(t *testing.T) {
	shop := i2p.Hash{2}
	for _, reason := range []string{
		"", "m1 was drained", " [lost]", " [lost] [lost]", " [lost] [stand-in]", "m1 was drained [data directories: 0] [stand-in] [lost]",
		" [data directories: 01]", " [data directories: 99999999999]", " [data directories: 1] [data directories: 2]",
	} {
		s := applyAll(t, ledger.AddDestination(shop, "shop"), ledger.PutChoice(shop, ledger.Choice{Revision: 1, MoveReason: reason}))
		again := ledger.PutChoice(shop, s.Destination(shop).Choice)
		if got := again.GetPutChoice().GetChoice().GetMoveReason(); got != reason || again.GetVersion() != 8 {
			t.Errorf("stored reason = %q in version %d, want %q in version 8", got, again.GetVersion(), reason)
		}
	}
}

func TestOnlyACopyNeedsVersion9(t *testing.T) {
	c := ledger.Choice{Revision: 1, Chosen: "east", Copy: 7, Lost: true, Missing: true}
	for _, version := range []uint32{ledger.ChoiceVersion, ledger.CopyVersion} {
		stored := c.InVersion(version)
		state, _, err := ledger.New().Apply(1, ledger.PutChoice(ledgertest.Hash(1), stored))
		if err != nil {
			t.Fatal(err)
		}

		got := state.Destination(ledgertest.Hash(1)).Choice
		if state.Version != version || !reflect.DeepEqual(got, stored) || (got.Copy == 7) != (version == ledger.CopyVersion) {
			t.Errorf("choice for version %d = %+v in version %d, want %+v", version, got, state.Version, stored)
		}
	}
}
