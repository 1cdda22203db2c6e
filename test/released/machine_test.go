package released_test

import (
	"bytes"
	"context"
	"net"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
	"github.com/onelease/onelease/test/testkit/linktest"
)

// machineAddress is where a released cluster knows its only machine. The tests listen
// elsewhere.
const machineAddress = "127.0.0.1:7660"

// runSites runs "onelease up" in dir with a release's three sites. It also returns the address at which
// a machine of a cluster listens.
func runSites(t *testing.T, dir string, inCluster bool, changes ...func(*upprocess.Config)) (*upprocess.Process, string) {
	t.Helper()
	listen := testkit.ReserveAddr(t)
	access, _ := linktest.Serve(t.Context(), t, privateNetwork(t), "a")
	echo := func() []serviceset.Service { return []serviceset.Service{{Builtin: "echo"}} }
	cfg := upprocess.Default()
	cfg.Dir, cfg.Hops, cfg.Services, cfg.Logger = dir, 2, echo(), quiet(t)
	if inCluster {
		cfg.Cluster, cfg.Listen = machineAddress, listen
	}
	cfg.OwnRouters = []upprocess.OwnRouter{{Name: "a", Access: access}}
	cfg.Sites = []upprocess.SiteConfig{{Name: "blog", Services: echo()}, {Name: "shop", Services: echo()}}
	for _, change := range changes {
		change(&cfg)
	}
	return runProcess(t, cfg), cfg.Listen
}

// runProcess runs "onelease up" until the test ends.
func runProcess(t *testing.T, cfg upprocess.Config) *upprocess.Process {
	t.Helper()
	process, err := upprocess.Start(cfg)
	testkit.Check(t, err)
	result := make(chan error, 1)
	go func() { result <- process.Run(t.Context(), context.Background()) }()
	t.Cleanup(func() { testkit.Check(t, <-result) })
	return process
}

// runMachine checks that the machine of release 0.4 serves its sites at their recorded addresses. It
// returns a function that dials the machine.
func runMachine(t *testing.T, dir string) controlplane.DialFunc {
	t.Helper()
	process, listen := runSites(t, dir, true)
	stored := readJSON[struct{ Status upprocess.Status }](t, "0.4/up-status.json").Status.Sites
	for i, s := range process.Sites() {
		if s.Address() != stored[i].Destination {
			t.Errorf("site %s is at %s, want %s", s.Name(), s.Address(), stored[i].Destination)
		}
	}
	if process.Machine() != "one" {
		t.Errorf("name of the machine = %q, want one", process.Machine())
	}
	testkit.Until(t, "all sites are ready", func() bool { return process.Watch().Ready() })
	return func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", listen)
	}
}

// checkTokenJoins joins with the released token, which must yield the first site's keys.
func checkTokenJoins(t *testing.T, dial controlplane.DialFunc) {
	t.Helper()
	token := testkit.Must(pki.ParseToken(goldenfiles.Read(t, "0.4/node.token")))
	var got *i2p.Keys
	testkit.Check(t, controlplane.Join(t.Context(), controlplane.JoinConfig{
		Dir: testkit.SocketDir(t), Token: token, Address: "127.0.0.1:7661", Name: "two", Dial: dial,
		StoreKeys: func(keys *i2p.Keys) error {
			got = keys
			return nil
		},
	}))
	if !bytes.Equal(got.Bytes(), machineKeys(t).Bytes()) {
		t.Errorf("the token yields the keys of %s, want those of the first site", got.Destination.Base32())
	}
}

func machineKeys(t *testing.T) *i2p.Keys {
	return readKeys(t, "0.4/machine/destination.dat")
}

// TestMachineDirectory checks that a released machine serves its sites again, and honors its token.
func TestMachineDirectory(t *testing.T) {
	t.Parallel()
	checkTokenJoins(t, runMachine(t, copyOf(t, "0.4/machine")))
}

// TestStateWithNodeList opens state version 5 without the nodes that it lists.
func TestStateWithNodeList(t *testing.T) {
	t.Parallel()
	node, err := controlplane.Start(controlplane.Config{Dir: copyOf(t, "0.4/machine"), Listen: "127.0.0.1:0", Logger: quiet(t)})
	testkit.Check(t, err)
	defer node.Close()
	testkit.Until(t, "the log is replayed", func() bool { return node.Store().Barrier(t.Context()) == nil })
	state, roles := node.Store().State(), map[string]int{}
	for id := range state.Nodes {
		roles[id.Role]++
	}
	if state.Version != 5 || roles[ledger.RoleFrontend] != 1 || roles[ledger.RoleBackend] != 3 {
		t.Errorf("state version = %d, nodes = %v; want version 5, with 1 frontend and 3 backends", state.Version, roles)
	}
}

// TestBackupWithCA checks that a released backup restores all sites under the cluster's own CA.
func TestBackupWithCA(t *testing.T) {
	t.Parallel()
	content := []byte(goldenfiles.Read(t, "0.4/machine.backup"))
	r := clustermember.Restoration{
		Dir: filepath.Join(testkit.SocketDir(t), "restored"), Keys: machineKeys(t),
		Backup: testkit.Must(raftstate.ReadBackup(bytes.NewReader(content))),
	}
	testkit.Check(t, r.Run())
	restored, released := testkit.Must(pki.Load(r.Dir)), testkit.Must(pki.Load(copyOf(t, "0.4/machine")))
	if r.NewCA || restored.CAPin() != released.CAPin() {
		t.Errorf("NewCA = %t, CA = %v; want the released CA %v", r.NewCA, restored.CAPin(), released.CAPin())
	}
	runMachine(t, r.Dir)
}
