package ledger_test

import (
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// TestPrivacyIsPermanent checks that nothing makes a private Destination public, and that its state always
// has a version that a program without private Destinations refuses.
func TestPrivacyIsPermanent(t *testing.T) {
	shop, now := i2p.Hash{2}, time.Unix(1_800_000_000, 0)
	first, revoked := ledger.Privacy{Revision: 1, Auth: "psk", Clients: "two"}, ledger.Privacy{Revision: 2, Auth: "psk", Clients: "one"}
	public := applyAll(t, ledger.AddDestination(shop, "shop"))
	backup := applyAll(t, ledger.AddDestination(shop, "shop"), ledger.PutPrivacy(shop, first))
	s := applyAll(t, ledger.AddDestination(shop, "shop"), ledger.PutPrivacy(shop, first), ledger.PutPrivacy(shop, revoked))

	checkRefused(t, s, 1, ledger.PutPrivacy(shop, revoked), ledger.ErrStale)
	checkRefused(t, s, 1, ledger.PutPrivacy(shop, ledger.Privacy{}), ledger.ErrInvalid)
	checkRefused(t, s, 1, ledger.PutPrivacy(shop, ledger.Privacy{Revision: 3}), ledger.ErrInvalid)
	removed, _, err := s.Apply(1, ledger.RemoveDestination(shop))
	testkit.Check(t, err)
	for name, after := range map[string]*ledger.State{
		"removing the Destination":  removed,
		"restoring a public backup": public.Restored(s, now),
		"restoring an older list":   backup.Restored(s, now),
		"restoring elsewhere":       s.RestoredAlone(now),
	} {
		after = testkit.Must(ledger.Decode(testkit.Must(after.Encode())))
		if got := after.Destination(shop).Privacy; got != revoked || after.Version < ledger.PrivacyVersion {
			t.Errorf("after %s: %+v in version %d, want %+v in version %d", name, got, after.Version, revoked, ledger.PrivacyVersion)
		}
	}
}
