package roles

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

func (w *testCluster) changePrivacy(change privacy.Change) (*nodepb.PrivacyReply, error) {
	conn := ct.Must(w.Operate(w.t.Context()))
	defer conn.Close()
	return conn.Nodes().ChangePrivacy(w.t.Context(), change.Request(controlplane.FirstDestination))
}

// addClient authorises a new X25519 key, and returns it.
func (w *testCluster) addClient(name string) blind.Key {
	key := blind.NewKey()
	ct.Must(w.changePrivacy(privacy.Change{Add: &privacy.Client{Name: name, Key: key.Public()}}))
	return key
}

func (w *testCluster) newVisitorWithKey(key blind.Key) *onelease.Hosted {
	options := i2p.Mapping{"inbound.quantity": "2", privacy.OptionKey: key.Base64()}
	return ct.Must(w.visitors.Open(w.t.Context(), onelease.Opening{Options: options}))
}

// checkEncrypted is checkRecords for a private site.
func (w *testCluster) checkEncrypted() {
	count := 0
	for name, r := range w.routers {
		published, _ := r.Recorded()
		for _, signed := range published[w.publicLeaseSets[name]:] {
			count++
			if _, err := blind.Parse(signed); err != nil || bytes.Contains(signed, w.Keys.Destination.SigningKey().Key) {
				w.t.Errorf("router %s was given a LeaseSet that is not encrypted: %v", name, err)
			}
		}
	}
	if count == 0 || w.network.Lookup(w.Keys.Destination.Hash()) != nil {
		w.t.Errorf("%d LeaseSets were published; want some, and none under the Destination's hash", count)
	}
}

// TestPrivateCluster takes a private site through the loss of its owner, of a router and of its leader,
// and checks after each who can visit.
func TestPrivateCluster(t *testing.T) {
	runCluster(t, 3, 2, 0, func(t *testing.T, w *testCluster) {
		var address string
		ct.Await(t, "the site to become private", func() bool {
			reply, _ := w.changePrivacy(privacy.Change{Auth: blind.X25519})
			address = reply.GetAddress()
			return address != ""
		})
		alice, bob := w.addClient("alice"), w.addClient("bob")
		for _, name := range []string{"w1", "w2"} {
			w.AddBackend(name, nil)
			w.awaitReady(name)
		}
		if got := w.Status().GetPrivateAddress(); got != address {
			t.Errorf("address in the status = %q, want %q", got, address)
		}
		expect := func(v *onelease.Hosted, want string, limit time.Duration) {
			t.Helper()
			if page, err := ct.GetByName(v.Host(), address, limit); page != want {
				t.Fatalf("got page %q, %v; want %q within %v", page, err, want, limit)
			}
		}
		returning := w.newVisitorWithKey(alice)
		expect(returning, "w1", 10*time.Second)
		expect(w.newVisitorWithKey(bob), "w1", 10*time.Second)
		expect(w.newVisitorWithKey(blind.NewKey()), "", 10*time.Second)
		expect(w.newVisitor(), "", 10*time.Second)

		ct.Must(w.changePrivacy(privacy.Change{Revoke: "bob"}))
		carol := w.addClient("carol")
		time.Sleep(10 * time.Second)
		expect(w.newVisitorWithKey(bob), "", 10*time.Second)
		expect(w.newVisitorWithKey(carol), "w1", 10*time.Second)

		// Once the revocation is complete, the limits are those of a public site, in TestOwners and TestLeaderLoss.
		time.Sleep(accessLimit)
		expect(returning, "w1", 10*time.Second)
		w.Kill("w1")
		expect(returning, "w2", 10*time.Second)
		w.Kill(w.Leader().Name())
		expect(returning, "w2", 5*time.Second)
		w.Kill("f1")
		time.Sleep(12 * time.Minute) // all earlier LeaseSets expire
		expect(returning, "w2", 10*time.Second)
		expect(w.newVisitorWithKey(carol), "w2", 10*time.Second)
		expect(w.newVisitorWithKey(bob), "", 10*time.Second)

		request := &clusterpb.SetPolicyRequest{Policy: &clusterpb.Policy{HandOverKeys: true}}
		if err := ct.Command(w.Cluster, (*controlplane.Conn).SetPolicy, request); err == nil || !strings.Contains(err.Error(), "private site") {
			t.Errorf("setting hand_over_keys: %v, want a refusal", err)
		}
	})
}

// TestClusterOfPrivateKeysWaits founds a cluster with a private site's keys.
func TestClusterOfPrivateKeysWaits(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a cluster for minutes
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		keys := ct.Must(i2p.GenerateKeys()).WithPrivacy(string(blind.X25519))
		w := &testCluster{t: t, network: ct.NewNetwork(t), routers: map[string]*ct.Router{}}
		w.Cluster = ct.NewWithKeys(t, keys, 1, func(_, _ string) time.Duration { return time.Millisecond })
		w.addFrontend("f1")
		w.AddBackend("w1", nil)

		time.Sleep(3 * time.Minute)
		if published, _ := w.routers["f1"].Recorded(); len(published) > 0 {
			t.Fatalf("%d LeaseSets were published, want none before the site is private", len(published))
		}

		ct.Must(w.changePrivacy(privacy.Change{Auth: blind.X25519}))
		w.awaitReady("w1")
		w.checkEncrypted()
	})
}
