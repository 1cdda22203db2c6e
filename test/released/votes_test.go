package released_test

import (
	"context"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/linktest"
)

// A memoryNetwork lets machines listen at their recorded addresses.
type memoryNetwork struct{ listeners sync.Map }

func (n *memoryNetwork) Listen(address string) (net.Listener, error) {
	ln := memconn.Listen(address)
	n.listeners.Store(address, ln)
	return ln, nil
}

func (n *memoryNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	ln, ok := n.listeners.Load(address)
	if !ok {
		return nil, syscall.ECONNREFUSED
	}
	return ln.(*memconn.Listener).Dial(ctx)
}

// A machineNetwork connects recorded machines with each other, and with a private I2P network.
type machineNetwork struct {
	t       *testing.T
	routers *privatenet.Network
	lan     memoryNetwork
}

func newMachineNetwork(t *testing.T) *machineNetwork {
	return &machineNetwork{t: t, routers: privateNetwork(t)}
}

// config starts a router, and returns the configuration of a machine that serves one site through it.
func (n *machineNetwork) config(dir, name, address string) upprocess.Config {
	access, _ := linktest.Serve(n.t.Context(), n.t, n.routers, name)
	cfg := upprocess.Default()
	cfg.Dir = dir
	cfg.Name = name
	cfg.Cluster = address
	cfg.Hops = 2
	cfg.Logger = quiet(n.t)
	cfg.Environment.TCP = &n.lan
	cfg.OwnRouters = []upprocess.OwnRouter{{Name: "own", Access: access}}
	cfg.Services = []serviceset.Service{{Builtin: "echo"}}
	return cfg
}

// TestWaitingMembers opens two machines of which one waits for its vote: it has never had one in "joined", and
// has lost it in "demoted". Both must serve the site, and all must vote once another machine has joined.
func TestWaitingMembers(t *testing.T) {
	t.Parallel()
	for _, release := range releases.Since("0.7") {
		for _, name := range []string{"joined", "demoted"} {
			dir := release.String() + "/" + name
			t.Run(dir, func(t *testing.T) {
				t.Parallel()
				testWaitingMembers(t, copyOf(t, dir))
			})
		}
	}
}

func testWaitingMembers(t *testing.T, dir string) {
	site := testkit.Must(i2p.ReadKeyFile(filepath.Join(dir, "one/destination.dat"))).Destination
	network := newMachineNetwork(t)
	run := func(name, address, token string) *upprocess.Process {
		cfg := network.config(filepath.Join(dir, name), name, address)
		cfg.Join = token
		return runProcess(t, cfg)
	}
	one, two := run("one", "127.0.0.1:7660", ""), run("two", "127.0.0.1:7661", "")
	testkit.Until(t, "both machines are ready", func() bool { return one.Watch().Ready() && two.Watch().Ready() })
	if got := two.Sites()[0].Address(); got != site.Base32() {
		t.Errorf("the second machine serves %s, want %s", got, site.Base32())
	}

	machine, _ := one.Member()
	voters := func() (names []string) {
		for _, m := range testkit.Must(machine.Node().Store().Members()) {
			if m.Voter {
				names = append(names, m.ID)
			}
		}
		return names
	}
	if got := voters(); !slices.Equal(got, []string{"one"}) {
		t.Errorf("voters = %q, want only one", got)
	}

	leader := connectToLeader(t, one)
	invitation := testkit.Must(leader.Invite(t.Context(), &clusterpb.InviteRequest{Role: string(pki.Machine)}))
	run("four", "127.0.0.1:7663", testkit.TempFile(t, "token", invitation.GetToken(), 0o600))
	testkit.Until(t, "all three machines vote", func() bool { return len(voters()) == 3 })
}

// connectToLeader returns an operator's connection. An attempt has 10 s, which a starved machine can exceed.
func connectToLeader(t *testing.T, process *upprocess.Process) (leader *controlplane.Conn) {
	t.Helper()
	machine, _ := process.Member()
	operator := testkit.Must(machine.Node().Client().Commander(t.Context()))
	testkit.Until(t, "the leader answers", func() bool {
		var err error
		leader, err = operator.AwaitLeader(t.Context())
		if err != nil {
			t.Log(err)
		}
		return err == nil
	})
	t.Cleanup(func() { leader.Close() })
	return leader
}
