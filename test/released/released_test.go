// Package released_test holds Onelease to its promise: every version opens the files of all
// released ones before it, and goes on with them. testdata was written by the program of
// that version; see the scripts make*.sh.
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
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/plugins/sambridge"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/embedded"
)

// copyOf is a copy of a folder of testdata with the modes that the program gave its files,
// which git does not keep.
func copyOf(t *testing.T, name string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), filepath.Base(name))
	from := filepath.Join("testdata", name)
	err := filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		to := filepath.Join(dir, rel)
		if d.IsDir() {
			return os.Mkdir(to, 0o700)
		}
		mode := fs.FileMode(0o600)
		if filepath.Ext(path) == ".plugin" {
			mode = 0o555
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(to, content, mode)
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// siteKeys are those of the cluster, and of the balancer that is alone.
func siteKeys(t *testing.T) *i2p.Keys {
	t.Helper()
	keys, err := i2p.ReadKeyFile(filepath.Join("testdata", "keys", "site.dat"))
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func quiet(t *testing.T) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError + 1}))
}

// named are the network's routers by other names.
func named(network *embedded.Network, names ...string) []onelease.Router {
	routers := network.Routers()
	for i, name := range names {
		routers[i].Name = name
	}
	return routers
}

var hello = backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") }))

// serves runs the Destination until a visitor has got its page.
func serves(t *testing.T, network *embedded.Network, cfg onelease.Config, dest i2p.Destination) {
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
	client.Timeout = time.Minute
	response, err := client.Get("http://" + dest.Base32() + "/")
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
}

// A site in one process has its address, and signs no LeaseSet that comes before those that
// it has signed.
func TestOneProcess(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"up", "tilde/~/site-1"} {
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
		serves(t, network, onelease.Config{Dir: dir, Routers: named(network, "a", "b")}, keys.Destination)
		if after := issued(); before == 0 || after <= before {
			t.Errorf("%s: the newest LeaseSet is number %d, and it was %d", name, after, before)
		}
	}
}

// Three balancers elect one of them. Two frontends and a backend with their certificates
// serve the Destination with it; a guest and an operator are who they were.
func TestCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	dir, keys := copyOf(t, "cluster"), siteKeys(t)
	local, err := cluster.StartLocal(t.Context(), cluster.LocalConfig{Dir: dir, Balancers: 3, Keys: keys, Logger: quiet(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	term, before := local.Issued()
	if before == 0 {
		t.Errorf("nothing is known to have been signed: term %d", term)
	}

	network := embedded.Start(embedded.Config{Members: 1})
	defer network.Close()
	routers := named(network, "f1", "f2")
	for i := range routers {
		routers[i].Dir = filepath.Join(dir, "frontend-"+routers[i].Name)
	}
	elsewhere := &onelease.Cluster{Dir: filepath.Join(dir, "backend-web"), Balancers: local.Addresses(), Dial: local.Dial}
	serves(t, network, onelease.Config{Cluster: elsewhere, Routers: routers}, keys.Destination)
	if _, after := local.Issued(); after <= before {
		t.Errorf("the newest LeaseSet is number %d, and it was %d", after, before)
	}

	ask := func(name string) clusterpb.ClusterClient {
		creds, err := pki.NewReloader(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		conn, err := dialer.Dialer{Dial: local.Dial, TLS: pki.ClientTLS(creds, pki.Balancer, "")}.Connect(local.Leader().Address())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return clusterpb.NewClusterClient(conn)
	}
	if reply, err := ask("guest-sam-1").Members(t.Context(), &clusterpb.MembersRequest{}); err != nil || len(reply.GetMembers()) != 3 {
		t.Errorf("the guest sees %v, %v", reply, err)
	}
	reply, err := ask("operator-alice").GetPolicy(t.Context(), &clusterpb.GetPolicyRequest{})
	if got := reply.GetPolicy().GetOwnLifeMs(); err != nil || got != 80_000 {
		t.Errorf("the operator sees a policy with an own life of %d ms, %v; want 80 s", got, err)
	}
}

// A backup brings its cluster back.
func TestBackup(t *testing.T) {
	t.Parallel()
	dir := copyOf(t, "cluster")
	f, err := os.Open(filepath.Join(dir, "state.backup"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	backup, err := raftstate.ReadBackup(f)
	if err != nil {
		t.Fatal(err)
	}
	alone := filepath.Join(dir, "b2")
	if err := os.RemoveAll(filepath.Join(alone, "raft")); err != nil {
		t.Fatal(err)
	}
	if err := cluster.RestoreDir(alone, backup); err != nil {
		t.Fatal(err)
	}
	secret, err := keystore.IdentityFile(filepath.Join(dir, "identity"))
	if err != nil {
		t.Fatal(err)
	}
	leads(t, alone, secret)
}

// Sealed keys open, and the balancer works with them.
func TestBalancerAlone(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	dir := copyOf(t, "alone")
	secret, err := keystore.PassphraseFile(filepath.Join(dir, "passphrase"))
	if err != nil {
		t.Fatal(err)
	}
	leads(t, filepath.Join(dir, "b1"), secret)
}

// leads starts a balancer, which must lead by itself and know the policy.
func leads(t *testing.T, dir string, secret *keystore.Secret) {
	t.Helper()
	node, err := cluster.Start(cluster.Config{Dir: dir, Listen: "127.0.0.1:0", Secret: secret, Logger: quiet(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Kill()
	limit := time.After(2 * time.Minute)
	for node.Balancer() == nil || !node.Balancer().Status().GetLeader() {
		select {
		case <-limit:
			t.Fatal("it does not lead within two minutes")
		case <-time.After(10 * time.Millisecond):
		}
	}
	policy := node.Store().State().Destination(siteKeys(t).Destination.Hash()).Policy
	if policy == nil || policy.OwnLife != 80*time.Second {
		t.Errorf("its policy is %+v, want an own life of 80 s", policy)
	}
}

func TestKeys(t *testing.T) {
	t.Parallel()
	dir, own := copyOf(t, "keys"), siteKeys(t)
	for _, name := range []string{"site.b64", "offline.dat"} {
		keys, err := i2p.ReadKeyFile(filepath.Join(dir, name))
		if err != nil {
			t.Error(err)
			continue
		}
		if keys.Destination.Hash() != own.Destination.Hash() || (keys.Offline != nil) != (name == "offline.dat") {
			t.Errorf("%s: keys of %s, offline %v", name, keys.Destination.Base32(), keys.Offline)
		}
	}
}

// The users of a SAM bridge are there, and another can be added.
func TestUsers(t *testing.T) {
	t.Parallel()
	path := filepath.Join(copyOf(t, "sam"), "users")
	for _, want := range [][]string{{"alice", "bob"}, {"alice", "bob", "carol"}} {
		users, err := sambridge.OpenUsers(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := users.Names(); !slices.Equal(got, want) {
			t.Errorf("users %q, want %q", got, want)
		}
		if err := users.Add("carol", "her password"); len(want) == 2 && err != nil {
			t.Error(err)
		}
	}
}

// A registered plugin can be started with its settings, and another be added beside it.
func TestPlugins(t *testing.T) {
	t.Parallel()
	plugins, err := catalog.Open(copyOf(t, "plugins"))
	if err != nil {
		t.Fatal(err)
	}
	if err := plugins.Verify("counter"); err != nil {
		t.Error(err)
	}
	entry, err := plugins.Info("counter")
	settings, _ := plugins.Settings(entry)
	if err != nil || entry.Version != "1.2" || entry.Limits != (catalog.Limits{MemoryMiB: 256, Streams: 100}) || !strings.Contains(settings, "/var/lib/counter") {
		t.Errorf("it is %+v with settings %q, %v", entry, settings, err)
	}
	if _, err := plugins.Add(catalog.Entry{Name: "another"}, plugins.Path(entry)); err != nil {
		t.Error(err)
	}
	if all, err := plugins.List(); len(all) != 2 || err != nil {
		t.Errorf("there are %v, %v", all, err)
	}
}

// Files of a later version in another format are refused for that, and not read wrong.
func TestLaterFormats(t *testing.T) {
	t.Parallel()
	dir := copyOf(t, "cluster")
	users := filepath.Join(copyOf(t, "sam"), "users")
	b1, f1 := filepath.Join(dir, "b1"), filepath.Join(dir, "frontend-f1")
	secret, err := keystore.IdentityFile(filepath.Join(dir, "identity"))
	if err != nil {
		t.Fatal(err)
	}
	start := func() error {
		node, err := cluster.Start(cluster.Config{Dir: b1, Listen: "127.0.0.1:0", Secret: secret, Logger: quiet(t)})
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
			t.Errorf("%s: %v", filepath.Base(f.path), err)
		}
		if err := os.WriteFile(f.path, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
