package roles

import (
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p/blind"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

const (
	accessLimit = 11 * time.Minute
	observation = 15 * time.Minute
)

// lastPage loads a page every ten seconds, and sends the time of the last success when the observation is over.
func lastPage(from backend.Node, address string) <-chan time.Duration {
	result := make(chan time.Duration, 1)
	start := time.Now()
	go func() {
		var last time.Duration
		for time.Since(start) < observation {
			if _, err := ct.GetByName(from, address, 20*time.Second); err == nil {
				last = time.Since(start).Round(time.Second)
			}
			time.Sleep(10 * time.Second)
		}
		result <- last
	}()
	return result
}

func (w *testCluster) checkAccess(kept, excluded <-chan time.Duration) {
	w.t.Helper()
	lastKept, lastExcluded := <-kept, <-excluded
	w.t.Logf("last page of the excluded visitor after %v, of the client after %v", lastExcluded, lastKept)
	if lastExcluded > accessLimit {
		w.t.Errorf("the excluded visitor had a page after %v, want none after %v", lastExcluded, accessLimit)
	}
	if want := observation - time.Minute; lastKept < want {
		w.t.Errorf("the client's last page came after %v, want one after %v", lastKept, want)
	}
}

func TestRevokedClientLosesAccess(t *testing.T) {
	restart := func(w *testCluster, names ...string) {
		for _, name := range names {
			w.Kill(name)
		}
		for _, name := range names {
			w.Revive(name)
		}
	}
	events := map[string]func(*testCluster){
		"undisturbed":      func(*testCluster) {},
		"owner is lost":    func(w *testCluster) { w.Kill("w1") },
		"backends restart": func(w *testCluster) { restart(w, "w1", "w2") },
		"leader restarts":  func(w *testCluster) { restart(w, "b1") },
		"router is lost":   func(w *testCluster) { w.Kill("f1") },
		"client is added":  func(w *testCluster) { w.addClient("carol") },
	}
	for name, event := range events {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 1, 2, 0, func(t *testing.T, w *testCluster) {
				address := ct.Must(w.changePrivacy(privacy.Change{Auth: blind.X25519})).GetAddress()
				alice := w.newVisitorWithKey(w.addClient("alice")).Host()
				bob := w.newVisitorWithKey(w.addClient("bob")).Host()
				for _, name := range []string{"w1", "w2"} {
					w.AddBackend(name, nil)
					w.awaitReady(name)
				}
				ct.Must(ct.GetByName(alice, address, time.Minute))
				ct.Must(ct.GetByName(bob, address, time.Minute))

				ct.Must(w.changePrivacy(privacy.Change{Revoke: "bob"}))
				kept, revoked := lastPage(alice, address), lastPage(bob, address)
				time.Sleep(4 * time.Minute)
				event(w)
				w.checkAccess(kept, revoked)
			})
		})
	}
}

func TestPublicVisitorLosesAccess(t *testing.T) {
	runCluster(t, 1, 1, 1, func(t *testing.T, w *testCluster) {
		stranger := w.newVisitor()
		w.expectPage(stranger, "w1", time.Minute)

		address := ct.Must(w.changePrivacy(privacy.Change{Auth: blind.X25519})).GetAddress()
		published, _ := w.routers["f1"].Recorded()
		w.publicLeaseSets = map[string]int{"f1": len(published)}

		alice := w.newVisitorWithKey(w.addClient("alice")).Host()
		w.checkAccess(lastPage(alice, address), lastPage(stranger.Host(), w.Keys.Destination.Base32()))
	})
}
