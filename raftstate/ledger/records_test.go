package ledger_test

import (
	"math"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// TestRecordsKeepTheirFormat compares the records with those that the releases store.
func TestRecordsKeepTheirFormat(t *testing.T) {
	const digest = "ba7816bf8f01cfea414140de5dae2223" // the first half of the SHA-256 of "abc"
	for _, c := range []struct {
		kind      ledger.InviteKind
		got, want ledger.Invite
	}{
		{ledger.KindRemoval, ledger.Removal("abc"), ledger.Invite{ID: "removed-" + digest}},
		{
			ledger.KindBan, ledger.Ban("abc", "east"),
			ledger.Invite{ID: "removed-" + digest + "-machine", Role: "balancer", Name: "east", Expires: math.MaxUint32},
		},
		{
			ledger.KindDeferral, ledger.Deferral("abc"),
			ledger.Invite{ID: "deferred-" + digest, Role: "balancer", Name: "abc", Expires: math.MaxUint32},
		},
		{
			ledger.KindErasure, ledger.Erasure(i2p.Hash{0xab}, time.Unix(1, 0)),
			ledger.Invite{ID: "erased-ab000000000000000000000000000000", Role: "balancer", Name: "erased", Expires: 31_536_001},
		},
		{ledger.KindInvitation, ledger.Invite{ID: digest}, ledger.Invite{ID: digest}},
	} {
		if c.got != c.want || c.got.Kind() != c.kind {
			t.Errorf("record = %+v of kind %d, want %+v of kind %d", c.got, c.got.Kind(), c.want, c.kind)
		}
	}
}
