package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// getAsClient returns the page that a new visitor with a client's key gets, if any.
func (w *edgeWorld) getAsClient(c newClientView) string {
	visitor := ct.Must(w.hosting.Open(w.Context(), onelease.Opening{Options: i2p.Mapping{privacy.OptionKey: c.Key}}))
	defer visitor.Close()
	page, _ := ct.GetByName(visitor.Host(), c.Address, 15*time.Second)
	return page
}

// TestPrivateSite takes a private site through a revocation, --replaces, a restore, the conversion to a
// cluster, a second machine and the cluster's restore. Only its first start has --private.
func TestPrivateSite(t *testing.T) {
	w := newEdgeWorld(t)
	first, second := newUpMachine(t, edgeTable("a", w.a), "first"), newUpMachine(t, edgeTable("b", w.b), "second")
	first.run("--private", "x25519")
	destination := destinationIn(first.dir)
	add := func(name string, m *upMachine) newClientView {
		return decode[newClientView](t, do(t, "client", "add", name, "--dir", m.dir, "--json"))
	}
	alice, bob := add("alice", first), add("bob", first)
	expect := func(c newClientView, page string, m *upMachine, clients string) {
		t.Helper()
		ct.Await(t, c.Name+" to get the page "+page, func() bool { return w.getAsClient(c) == page })
		got := decode[clientsView](t, do(t, "client", "list", "--dir", m.dir, "--json"))
		if strings.Join(got.Clients, " ") != clients || got.Address != alice.Address || m.view.Destination != alice.Address {
			t.Errorf("list = %+v and up printed %s, want %s at %s", got, m.view.Destination, clients, alice.Address)
		}
		if log := m.process.log(); strings.Contains(log, c.Key) {
			t.Errorf("the log contains the key of %s", c.Name)
		}
	}
	expect(bob, "first", first, "alice bob")
	awaitStatus(t, first.dir, alice.Address)
	if out := do(t, "key", "show", filepath.Join(first.dir, onelease.KeysFile)); !blind.IsAddress(alice.Address) || !strings.Contains(out, alice.Address) {
		t.Errorf("key show printed:\n%s\nwant the b33 address %s", out, alice.Address)
	}
	do(t, "client", "revoke", "bob", "--dir", first.dir)
	fails(t, exitFailed, []string{"no client is named"}, "", "client", "revoke", "bob", "--dir", first.dir)
	fails(t, exitUsage, []string{"needs Onelease routers"}, "", "up", "--dir", t.TempDir(), "--echo", "--router", "a=127.0.0.1:1", "--replaces", first.dir)

	second.run("--replaces", first.dir)
	expect(alice, "second", second, "alice")
	backup, keys := filepath.Join(t.TempDir(), "backup"), filepath.Join(first.dir, onelease.KeysFile)
	backUpKeys(t, backup, second.dir)
	first.process.stop()
	second.process.stop()

	second.dir = filepath.Join(testkit.SocketDir(t), "site")
	do(t, encrypted(t, "restore", backup, "--dir", second.dir)...)
	fails(t, exitUsage, []string{"needs Onelease routers"}, "", "up", "--dir", second.dir, "--keys", keys, "--echo", "--router", "a=127.0.0.1:1")
	testkit.WriteFile(t, filepath.Join(second.content, "index.html"), "cluster", 0o644)
	second.runInCluster("--keys", keys)
	expect(alice, "cluster", second, "alice")
	third := newUpMachine(t, edgeTable("a", w.a), "third")
	third.runInCluster("--join", second.invite(1))
	awaitStatus(t, third.dir, "up is ready", "machines: 2 of 2 up")
	carol := add("carol", second)
	expect(carol, "third", second, "alice carol")

	restored := newUpMachine(t, edgeTable("b", w.b), "restored")
	backUpKeys(t, backup+"-2", second.dir)
	third.process.stop()
	second.process.stop()
	do(t, encrypted(t, "restore", backup+"-2", "--dir", restored.dir, "--address", restored.address)...)
	restored.runInCluster()
	expect(carol, "restored", restored, "alice carol")

	if page := w.getAsClient(bob); page != "" {
		t.Errorf("a revoked client got the page %q", page)
	}
	if w.network.Lookup(destination.Hash()) != nil {
		t.Error("the netDB has a plain LeaseSet")
	}
}

func TestPrivateSettingsRefused(t *testing.T) {
	t.Parallel()
	clients := testkit.TempFile(t, "clients", "alice "+blind.NewKey().Base64()+"\n", 0o600)
	testkit.Check(t, os.Chmod(clients, 0o644))
	paths := strings.NewReplacer("EDGE", idleEdge(t, "XR"), "CLIENTS", clients)
	for flags, want := range map[string]string{
		"--router a=127.0.0.1:1 --private psk":            "needs Onelease routers",
		"--router a=EDGE --private yes":                   "want x25519 or psk",
		"--router a=EDGE --clients CLIENTS":               "requires --private",
		"--router a=EDGE --private psk --clients CLIENTS": "chmod",
	} {
		fails(t, exitUsage, []string{want}, "", append([]string{"up", "--dir", t.TempDir(), "--echo"}, strings.Fields(paths.Replace(flags))...)...)
	}
}

// TestExportedKeysStayPrivate exports the keys of a private site whose key file does not say so, as in 0.12.
func TestExportedKeysStayPrivate(t *testing.T) {
	t.Parallel()
	dir, out := t.TempDir(), t.TempDir()
	keys, file := testkit.Keys(t), filepath.Join(dir, onelease.KeysFile)
	testkit.Check(t, i2p.WriteKeyFile(file, keys, i2p.KeyBinary))
	store := testkit.Must(solo.Open(dir))
	testkit.Must(privacy.Apply(t.Context(), store, keys, privacy.Change{Auth: blind.PSK}))
	testkit.Check(t, store.Close())

	bySite, byFile, imported := filepath.Join(out, "site"), filepath.Join(out, "file"), filepath.Join(out, "imported")
	do(t, "key", "export", "--site", "main", "--dir", dir, "--output", bySite)
	do(t, "key", "export", file, "--output", byFile)
	do(t, "key", "import", file, imported)
	for _, path := range []string{bySite, byFile, imported} {
		if got := do(t, "key", "show", path); !strings.Contains(got, `private = "psk"`) {
			t.Errorf("key show printed:\n%s\nwant the setting private", got)
		}
		fails(t, exitUsage, []string{`add private = "psk"`}, "", "up", "--dir", testkit.SocketDir(t), "--keys", path, "--echo", "--router", "a=127.0.0.1:1")
	}

	public := filepath.Join(out, "public")
	do(t, "key", "export", bySite, "--drop", "private", "--output", public)
	if got := testkit.Must(i2p.ReadKeyFile(public)); got.Base64() != keys.Base64() {
		t.Errorf("keys after --drop private have the privacy %q, want the original keys", got.Privacy())
	}
}
