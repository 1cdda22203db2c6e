package balancer_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/testkit"
)

// TestFirstAudience has a site whose date is set before its first LeaseSet, as in a new cluster.
func TestFirstAudience(t *testing.T) {
	for name, wasPublic := range map[string]bool{"private from the start": false, "public before": true} {
		synctest.Test(t, func(t *testing.T) {
			keys := testkit.Keys(t)
			store := solo.Memory(keys.Destination.Hash(), uint32(time.Now().Unix()), 0)
			b := balancer.StartLeader(t, balancer.Config{Keys: keys, Store: store, OwnRouters: true, Logger: slog.New(slog.DiscardHandler)})

			issue := func() *blind.Audience {
				time.Sleep(2 * time.Second)
				draft := &i2p.LeaseSet2{
					Keys:   []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}},
					Leases: []i2p.Lease{{Tunnel: 1, End: time.Now().Add(5 * time.Minute)}},
				}
				return testkit.Must(balancer.IssueDraft(b, t.Context(), draft)).Audience
			}
			if wasPublic {
				issue()
			}

			testkit.Must(b.ChangePrivacy(t.Context(), privacy.Change{Auth: blind.AddressOnly}))
			for range 2 {
				if got := issue().First; got == wasPublic {
					t.Errorf("%s: First = %v, want %v", name, got, !wasPublic)
				}
			}

			testkit.Must(b.ChangePrivacy(t.Context(), privacy.Change{Auth: blind.PSK}))
			if issue().First {
				t.Errorf("%s: First = true after a change of the audience, want false", name)
			}
		})
	}
}
