// Package released_test checks that the current version can open and keep using the files of all
// earlier releases. The released programs wrote testdata; see its README.md.
package released_test

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/plugins/sambridge"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// copyOf unpacks a golden directory and restores the private file modes, which the archives do not keep.
func copyOf(t *testing.T, name string) string {
	t.Helper()
	switches.SkipUnlessLong(t) // most callers start nodes, for each release
	dir := goldenfiles.Unpack(t, name)
	testkit.Check(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return os.Chmod(path, 0o700)
		case filepath.Ext(path) == ".plugin" || d.Name() == "program" || d.Name() == "command":
			return os.Chmod(path, 0o555)
		}
		return os.Chmod(path, 0o600)
	}))
	return dir
}

// readKeys reads a golden key file.
func readKeys(t *testing.T, name string) *i2p.Keys {
	t.Helper()
	keys, err := i2p.ReadKeyFile(goldenfiles.Unpack(t, name))
	testkit.Check(t, err)
	return keys
}

// siteKeys returns the Destination keys of the cluster and of the single balancer.
func siteKeys(t *testing.T) *i2p.Keys { return readKeys(t, "0.1/keys/site.dat") }

func quiet(t *testing.T) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError + 1}))
}

// renamedRouters returns the network's routers under the given names.
func renamedRouters(network *embedded.Network, names ...string) []onelease.Router {
	routers := network.Routers()
	for i, name := range names {
		routers[i].Name = name
	}
	return routers
}

var hello = backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") }))

// checkServes runs the Destination and checks that a visitor can fetch its page.
func checkServes(t *testing.T, network *embedded.Network, cfg onelease.Config, dest i2p.Destination) {
	t.Helper()
	cfg.Service, cfg.Logger = hello, quiet(t)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- onelease.Run(ctx, cfg) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	client := network.Remote().Client()
	defer client.CloseIdleConnections()
	client.Timeout = testkit.HangLimit
	response, err := client.Get("http://" + dest.Base32() + "/")
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
}

// TestOneProcess checks that a single-process site keeps its address and continues its sequence of
// LeaseSets.
func TestOneProcess(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"0.1/up", "0.1/tilde/~/site-1"} {
		dir := copyOf(t, name)
		keys, err := i2p.ReadKeyFile(filepath.Join(dir, onelease.KeysFile))
		if err != nil {
			t.Fatal(err)
		}
		issued := func() uint64 {
			store, err := solo.Open(dir)
			if err != nil {
				t.Fatal(err)
			}
			defer store.Close()
			return store.State().Destination(keys.Destination.Hash()).LastSeq
		}
		before := issued()
		network := embedded.Start(embedded.Config{Members: 1})
		defer network.Close()
		checkServes(t, network, onelease.Config{Dir: dir, Routers: renamedRouters(network, "a", "b")}, keys.Destination)
		if after := issued(); before == 0 || after <= before {
			t.Errorf("%s: LeaseSet sequence number = %d, want more than the stored %d, which must not be 0", name, after, before)
		}
	}
}

// TestCluster checks that a released cluster's three balancers elect a leader, that its two
// frontends and its backend serve the Destination with their existing certificates, and that a
// guest and an operator keep their access.
func TestCluster(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	dir, keys := copyOf(t, "0.1/cluster"), siteKeys(t)
	local, err := controlplane.StartLocal(t.Context(), controlplane.LocalConfig{Dir: dir, Balancers: 3, Keys: keys, Logger: quiet(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	term, before := local.Issued()
	if before == 0 {
		t.Errorf("stored LeaseSet sequence number = 0 in term %d, want more", term)
	}

	network := embedded.Start(embedded.Config{Members: 1})
	defer network.Close()
	routers := renamedRouters(network, "f1", "f2")
	for i := range routers {
		routers[i].Dir = filepath.Join(dir, "frontend-"+routers[i].Name)
	}
	backendCluster := &onelease.Cluster{Dir: filepath.Join(dir, "backend-web"), Balancers: local.Addresses(), Dial: local.Dial}
	checkServes(t, network, onelease.Config{Cluster: backendCluster, Routers: routers}, keys.Destination)
	if _, after := local.Issued(); after <= before {
		t.Errorf("LeaseSet sequence number = %d, want more than the stored %d", after, before)
	}

	// askAs repeats a request until it succeeds, since a busy computer can cause an election.
	askAs := func(name string, request func(clusterpb.ClusterClient) error) {
		creds := testkit.Must(pki.NewReloader(filepath.Join(dir, name)))
		testkit.Until(t, "the leader to respond to "+name, func() bool {
			leader := local.Leader()
			if leader == nil {
				return false
			}
			conn := testkit.Must(dialer.Dialer{Dial: local.Dial, TLS: pki.ClientTLS(creds, pki.Balancer, "")}.Connect(leader.Address()))
			defer conn.Close()
			return request(clusterpb.NewClusterClient(conn)) == nil
		})
	}
	askAs("guest-sam-1", func(c clusterpb.ClusterClient) error {
		reply, err := c.Members(t.Context(), &clusterpb.MembersRequest{})
		if err == nil && len(reply.GetMembers()) != 3 {
			t.Errorf("Members as a guest = %v, want 3 members", reply)
		}
		return err
	})
	askAs("operator-alice", func(c clusterpb.ClusterClient) error {
		reply, err := c.GetPolicy(t.Context(), &clusterpb.GetPolicyRequest{})
		if got := reply.GetPolicy().GetOwnLifeMs(); err == nil && got != 80_000 {
			t.Errorf("GetPolicy as an operator: OwnLifeMs = %d, want 80000", got)
		}
		return err
	})
}

// TestBackup checks that a released backup restores its cluster.
func TestBackup(t *testing.T) {
	t.Parallel()
	dir := copyOf(t, "0.1/cluster")
	f, err := os.Open(filepath.Join(dir, "state.backup"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	backup, err := raftstate.ReadBackup(f)
	if err != nil {
		t.Fatal(err)
	}
	b2 := filepath.Join(dir, "b2")
	if err := os.RemoveAll(filepath.Join(b2, "raft")); err != nil {
		t.Fatal(err)
	}
	if err := controlplane.RestoreDir(b2, backup); err != nil {
		t.Fatal(err)
	}
	secret, err := keystore.IdentityFile(filepath.Join(dir, "identity"))
	if err != nil {
		t.Fatal(err)
	}
	checkLeads(t, b2, secret)
}

// TestBalancerAlone checks that a single balancer opens its passphrase-sealed keys and leads.
func TestBalancerAlone(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	dir := copyOf(t, "0.1/alone")
	secret, err := keystore.PassphraseFile(filepath.Join(dir, "passphrase"))
	if err != nil {
		t.Fatal(err)
	}
	checkLeads(t, filepath.Join(dir, "b1"), secret)
}

// checkLeads starts a balancer and checks that it becomes the leader on its own and has the stored
// policy.
func checkLeads(t *testing.T, dir string, secret *keystore.Secret) {
	t.Helper()
	node, err := controlplane.Start(controlplane.Config{Dir: dir, Listen: "127.0.0.1:0", Secret: secret, Logger: quiet(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Kill()
	timeout := time.After(testkit.HangLimit)
	for node.Balancer() == nil || !node.Balancer().Status().GetLeader() {
		select {
		case <-timeout:
			t.Fatal("timed out waiting for the balancer to lead")
		case <-time.After(10 * time.Millisecond):
		}
	}
	policy := node.Store().State().Destination(siteKeys(t).Destination.Hash()).Policy
	if policy == nil || policy.OwnLife != 80*time.Second {
		t.Errorf("policy = %+v, want OwnLife 80s", policy)
	}
}

func TestKeys(t *testing.T) {
	t.Parallel()
	dir, own := copyOf(t, "0.1/keys"), siteKeys(t)
	for _, name := range []string{"site.b64", "offline.dat"} {
		keys, err := i2p.ReadKeyFile(filepath.Join(dir, name))
		if err != nil {
			t.Error(err)
			continue
		}
		if keys.Destination.Hash() != own.Destination.Hash() || (keys.Offline != nil) != (name == "offline.dat") {
			t.Errorf("%s: Destination = %s, offline signature = %v; want the site's, with a signature only in offline.dat", name, keys.Destination.Base32(), keys.Offline)
		}
	}
}

// TestUsers checks that a SAM bridge's users are read, and that another can be added.
func TestUsers(t *testing.T) {
	t.Parallel()
	path := filepath.Join(copyOf(t, "0.1/sam"), "users")
	for _, want := range [][]string{{"alice", "bob"}, {"alice", "bob", "carol"}} {
		users, err := sambridge.OpenUsers(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := users.Names(); !slices.Equal(got, want) {
			t.Errorf("users = %q, want %q", got, want)
		}
		if err := users.Add("carol", "her password"); len(want) == 2 && err != nil {
			t.Error(err)
		}
	}
}

// TestPlugins checks that a stored plugin keeps its version, limits and settings, and that
// another can be added.
func TestPlugins(t *testing.T) {
	t.Parallel()
	dir := copyOf(t, "0.1/plugins")
	plugins, err := catalog.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := catalog.Inspect(dir, "counter"); err != nil {
		t.Error(err)
	}
	entry, err := plugins.Info("counter")
	settings, _ := plugins.Settings(entry)
	if err != nil || entry.Version != "1.2" || entry.Limits != (catalog.Limits{MemoryMiB: 256, Streams: 100}) || !strings.Contains(settings, "/var/lib/counter") {
		t.Errorf("entry = %+v, settings = %q, error %v; want version 1.2 with its limits and settings", entry, settings, err)
	}
	if _, err := plugins.Add(catalog.Entry{Name: "another"}, plugins.Path(entry)); err != nil {
		t.Error(err)
	}
	for _, name := range []string{"counter", "another"} {
		if _, err := catalog.Inspect(dir, name); err != nil {
			t.Errorf("Inspect(%s) after the addition = %v, want nil", name, err)
		}
	}
}

// TestLaterFormats checks that files in a newer format are refused with an error that says so,
// instead of being misread.
func TestLaterFormats(t *testing.T) {
	t.Parallel()
	dir := copyOf(t, "0.1/cluster")
	users := filepath.Join(copyOf(t, "0.1/sam"), "users")
	b1, f1 := filepath.Join(dir, "b1"), filepath.Join(dir, "frontend-f1")
	secret, err := keystore.IdentityFile(filepath.Join(dir, "identity"))
	if err != nil {
		t.Fatal(err)
	}
	start := func() error {
		node, err := controlplane.Start(controlplane.Config{Dir: b1, Listen: "127.0.0.1:0", Secret: secret, Logger: quiet(t)})
		if err == nil {
			node.Kill()
		}
		return err
	}
	for _, f := range []struct {
		path, old, later string
		read             func() error
	}{
		{filepath.Join(b1, "ca.key.sealed"), "KEY-----\n", "KEY-----\nFormat: 2\n\n", start},
		{filepath.Join(b1, "node.json"), "{", `{"format": 2,`, start},
		{filepath.Join(f1, "fence.json"), "{", `{"format": 2,`, func() error {
			_, err := frontend.New(frontend.Config{Name: "f1", Dir: f1, Publisher: true, Control: frontend.ControlConfig{Balancers: []string{"127.0.0.1:1"}}})
			return err
		}},
		{users, "bridge:", "bridge, format 2:", func() error { _, err := sambridge.OpenUsers(users); return err }},
	} {
		text, err := os.ReadFile(f.path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(f.path, []byte(strings.Replace(string(text), f.old, f.later, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := f.read(); err == nil || !strings.Contains(err.Error(), "format") || !strings.Contains(err.Error(), "a later one") {
			t.Errorf("%s: error = %v, want a refusal of the newer format", filepath.Base(f.path), err)
		}
		if err := os.WriteFile(f.path, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
