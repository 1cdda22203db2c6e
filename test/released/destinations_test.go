package released_test

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/linktest"
)

// TestSeveralSites checks that each site of a released "onelease up" keeps its address and
// continues its sequence of LeaseSets.
func TestSeveralSites(t *testing.T) {
	t.Parallel()
	dir, stored := copyOf(t, "0.3/up"), readJSON[struct{ Status upprocess.Status }](t, "0.3/up-status.json").Status.Sites
	issued := func() (all []uint64) {
		for i, name := range []string{"", "blog", "shop"} {
			store := testkit.Must(solo.Open(upprocess.SiteDir(dir, name)))
			all = append(all, store.State().Destination(testkit.Must(i2p.ParseBase32(stored[i].Destination))).LastSeq)
			testkit.Check(t, store.Close())
		}
		return all
	}
	before := issued()
	access, _ := linktest.Serve(t.Context(), t, privateNetwork(t), "a")
	echo := func() []serviceset.Service { return []serviceset.Service{{Builtin: "echo"}} }
	cfg := upprocess.Default()
	cfg.Dir, cfg.Hops, cfg.Services, cfg.Logger = dir, 2, echo(), quiet(t)
	cfg.OwnRouters = []upprocess.OwnRouter{{Name: "a", Access: access}}
	cfg.Sites = []upprocess.SiteConfig{{Name: "blog", Services: echo()}, {Name: "shop", Services: echo()}}
	process, err := upprocess.Start(cfg)
	testkit.Check(t, err)
	for i, s := range process.Sites() {
		if s.Name() != stored[i].Name || s.Address() != stored[i].Destination {
			t.Errorf("site %d is %s at %s, want %s at %s", i, s.Name(), s.Address(), stored[i].Name, stored[i].Destination)
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- process.Run(ctx, t.Context()) }()
	testkit.Until(t, "all sites are ready", func() bool { return process.Watch().Ready() })
	stop()
	testkit.Check(t, <-result)
	for i, after := range issued() {
		if before[i] == 0 || after <= before[i] {
			t.Errorf("site %s: sequence number went from %d to %d, want an increase from above 0", stored[i].Name, before[i], after)
		}
	}
}

// TestAddedDestination opens a cluster of state version 4. It checks that the balancer opens the
// keys in its "destinations" directory and signs for the added Destination, that the frontend
// accepts that LeaseSet as newer than its stored fencing token, and that the backend serves the
// site.
func TestAddedDestination(t *testing.T) {
	t.Parallel()
	dir := copyOf(t, "0.3/cluster-v4")
	shop := testkit.Must(i2p.ReadKeyFile(filepath.Join(dir, "shop.dat"))).Destination
	fenceFile := filepath.Join(dir, "f1", "destinations", shop.Base32(), "fence.json")
	fence := string(testkit.Must(os.ReadFile(fenceFile)))
	local, err := controlplane.StartLocal(t.Context(), controlplane.LocalConfig{Dir: dir, Balancers: 1, Keys: siteKeys(t), Logger: quiet(t)})
	testkit.Check(t, err)
	defer local.Close()

	network := embedded.Start(embedded.Config{Members: 1})
	defer network.Close()
	router, credentials := network.Routers()[0], testkit.Must(pki.NewReloader(filepath.Join(dir, "f1")))
	sam := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	f, err := frontend.New(frontend.Config{
		Name: "f1", Dir: filepath.Join(dir, "f1"), Member: true, Publisher: true, AllDestinations: true, Logger: slog.New(slog.DiscardHandler),
		SAM: []net.Listener{sam}, SAMTLS: pki.DemandTLS(credentials, []pki.Role{pki.Backend}),
		Router:  frontend.RouterConfig{Addr: router.Addr, Dial: router.Dial},
		Control: frontend.ControlConfig{Balancers: local.Addresses(), Dial: local.Dial, TLS: pki.ClientTLS(credentials, pki.Balancer, "")},
	})
	testkit.Check(t, err)
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- f.Run(ctx) }()
	defer func() { stop(); <-result }()
	testkit.Until(t, "the frontend stores a newer fencing token for shop", func() bool { return string(testkit.Must(os.ReadFile(fenceFile))) != fence })

	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		if addr == sam.Addr().String() {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
		return local.Dial(ctx, addr)
	}
	backend := &onelease.Cluster{Dir: filepath.Join(dir, "web"), Balancers: local.Addresses(), Dial: dial}
	node, err := onelease.Start(onelease.Config{Cluster: backend, Frontends: []string{sam.Addr().String()}, Service: hello, Logger: quiet(t)})
	testkit.Check(t, err)
	defer node.Close()
	client := network.Remote().Client()
	defer client.CloseIdleConnections()
	client.Timeout = 10 * time.Second
	testkit.Until(t, "a visitor gets the page of shop", func() bool {
		response, err := client.Get("http://" + shop.Base32() + "/")
		return err == nil && response.Body.Close() == nil
	})

	testkit.Until(t, "the node list is replicated", func() bool { return len(local.Nodes()[0].Store().State().Nodes) > 0 })
	state := local.Nodes()[0].Store().State()
	if policy := state.Destination(shop.Hash()).Policy; state.Version != 5 || policy == nil || policy.OwnLife != 70*time.Second {
		t.Errorf("state version = %d, policy of shop = %+v; want version 5, for the node list, and OwnLife 70s", state.Version, policy)
	}
}

// TestBackupsOfLaterVersions checks that backups of state versions 3 and 4 restore their cluster,
// and that version 4 also restores the added Destination's keys.
func TestBackupsOfLaterVersions(t *testing.T) {
	t.Parallel()
	secret := testkit.Must(keystore.IdentityFile(filepath.Join(copyOf(t, "0.1/cluster"), "identity")))
	for name, added := range map[string]int{"cluster-v3": 0, "cluster-v4": 1} {
		dir := copyOf(t, "0.3/"+name)
		file := testkit.Must(os.Open(filepath.Join(dir, "state.backup")))
		defer file.Close()
		backup, err := raftstate.ReadBackup(file)
		testkit.Check(t, err)
		b1 := filepath.Join(dir, "b1")
		testkit.Check(t, os.RemoveAll(filepath.Join(b1, "raft")))
		testkit.Check(t, os.RemoveAll(filepath.Join(b1, "destinations")))
		testkit.Check(t, controlplane.RestoreDir(b1, backup))
		checkLeads(t, b1, secret)
		if keys, _ := filepath.Glob(filepath.Join(b1, "destinations", "*.sealed")); len(keys) != added {
			t.Errorf("%s: restored keys %q, want %d", name, keys, added)
		}
	}
}

// TestBackupsRestoreIntoNewDirectories checks that the released backups, which lack the CA, need
// nothing but the first Destination's keys.
func TestBackupsRestoreIntoNewDirectories(t *testing.T) {
	t.Parallel()
	secret := testkit.Must(keystore.IdentityFile(filepath.Join(copyOf(t, "0.1/cluster"), "identity")))
	for _, name := range []string{"0.1/cluster", "0.3/cluster-v3", "0.3/cluster-v4"} {
		released := copyOf(t, name)
		content := testkit.Must(os.ReadFile(filepath.Join(released, "state.backup")))
		r := clustermember.Restoration{
			Dir: filepath.Join(testkit.SocketDir(t), "b1"), Address: "127.0.0.1:7660", Secret: secret,
			Backup: testkit.Must(raftstate.ReadBackup(bytes.NewReader(content))),
			Keys:   testkit.Must(keystore.Open(filepath.Join(released, "b1", "destination.age"), secret)),
		}
		added := len(r.Backup.SealedKeys)
		testkit.Check(t, r.Run())
		if !r.NewCA {
			t.Errorf("%s: NewCA = false, want true", name)
		}
		checkLeads(t, r.Dir, secret)
		if keys, _ := filepath.Glob(filepath.Join(r.Dir, "destinations", "*.sealed")); len(keys) != added {
			t.Errorf("%s: restored keys %q, want %d", name, keys, added)
		}
	}
}
