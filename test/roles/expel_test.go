package roles

import (
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/i2p/blind"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestBlockedClientGetsNoLeaseSet blocks two clients that keep reconnecting. When the blocks expire, only
// the one that was not revoked finds the site.
func TestBlockedClientGetsNoLeaseSet(t *testing.T) {
	runCluster(t, 1, 1, 0, func(t *testing.T, w *testCluster) {
		const blockTime = 12 * time.Minute
		address := ct.Must(w.changePrivacy(privacy.Change{Auth: blind.X25519})).GetAddress()
		aliceKey, bobKey := w.addClient("alice"), w.addClient("bob")
		w.AddBackend("w1", nil)
		w.awaitReady("w1")
		alice, bob := w.newVisitorWithKey(aliceKey).Host(), w.newVisitorWithKey(bobKey).Host()
		ct.Must(ct.GetByName(alice, address, time.Minute))
		ct.Must(ct.GetByName(bob, address, time.Minute))

		ct.Must(w.changePrivacy(privacy.Change{Revoke: "bob"}))
		conn := ct.Must(w.Operate(t.Context()))
		for _, hash := range [][32]byte{alice.Destination().Hash(), bob.Destination().Hash()} {
			change := &visitorpb.Change{Visitor: hash[:], Seconds: uint32(blockTime.Seconds())}
			ct.Must(conn.Visitors().Survey(t.Context(), &visitorpb.SurveyRequest{Backends: []string{"w1"}, Change: change}))
		}
		conn.Close()

		end := time.Now().Add(blockTime)
		for time.Until(end) > 30*time.Second {
			_, aliceErr := ct.GetByName(alice, address, 10*time.Second)
			_, bobErr := ct.GetByName(bob, address, 10*time.Second)
			if aliceErr == nil || bobErr == nil {
				t.Fatalf("requests of blocked clients: %v and %v, want two errors", aliceErr, bobErr)
			}
			time.Sleep(10 * time.Second)
		}
		time.Sleep(time.Until(end) + 2*time.Second)

		if _, err := ct.GetByName(bob, address, time.Minute); err == nil {
			t.Error("the revoked client got a page after its block")
		}
		if _, err := ct.GetByName(alice, address, time.Minute); err != nil {
			t.Errorf("request of the authorised client after its block: %v", err)
		}
	})
}
