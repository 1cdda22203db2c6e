package netsim

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/routerenv"
)

// port is the port of all published addresses. No socket is ever opened for them.
const port = 20000

// A Machine runs one real router at a time. Its network and its clock can be made to fail.
type Machine struct {
	// Config is the configuration that Start uses. By default the router publishes no address, and
	// writes to the network's log.
	Config router.Config
	// Edge is nil for a direct connection.
	Edge *Edge

	n           *Network
	name        string
	address     netip.Addr
	unplugged   bool
	clockOffset time.Duration
}

// NewMachine returns a working machine with an IPv4 address and an empty router directory.
func (n *Network) NewMachine() *Machine {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.machines++
	m := &Machine{n: n, name: fmt.Sprint("machine", n.machines), address: netip.AddrFrom4([4]byte{90, byte(n.machines), 0, 1})}
	m.Config = router.Config{
		Dir: n.t.TempDir(), Log: n.log.With("part", m.name),
		Network: &router.Network{ID: networkID, Simulated: m, Reseed: reseedServers{m}.config()},
	}
	return m
}

// Start starts the machine's router. The router is closed at the end of the test at the latest.
func (m *Machine) Start() *router.Router {
	r, err := router.Start(context.Background(), m.Config)
	if err != nil {
		m.n.t.Fatal(err)
	}
	m.n.t.Cleanup(func() { _ = r.Close() }) // tests that check saved state close the router themselves
	return r
}

// SetAddress changes the machine's IP address, which silently cuts its connections. With the zero
// Addr, new connections fail immediately.
func (m *Machine) SetAddress(a netip.Addr) {
	m.n.mu.Lock()
	defer m.n.mu.Unlock()
	m.address = a
}

// SetUnplugged starts or stops dropping all packets.
func (m *Machine) SetUnplugged(unplugged bool) {
	m.n.mu.Lock()
	defer m.n.mu.Unlock()
	m.unplugged = unplugged
}

// SetClock sets how far the wall clock is ahead. That affects handshakes, RouterInfos and routing
// keys, but not the dates in tunnel messages and LeaseSets.
func (m *Machine) SetClock(offset time.Duration) {
	m.n.mu.Lock()
	defer m.n.mu.Unlock()
	m.clockOffset = offset
}

func (m *Machine) onlineLocked() bool { return m.address.IsValid() && !m.unplugged }

// Now implements routerenv.Machine.
func (m *Machine) Now() time.Time {
	m.n.mu.Lock()
	defer m.n.mu.Unlock()
	return time.Now().Add(m.clockOffset).Round(0)
}

// Addresses implements routerenv.Machine.
func (m *Machine) Addresses() ([]netip.Addr, error) {
	m.n.mu.Lock()
	defer m.n.mu.Unlock()
	if !m.address.IsValid() {
		return nil, nil
	}
	return []netip.Addr{m.address}, nil
}

// Introduce creates the given number of unknown routers, which send their RouterInfos to a running
// router. They are fast floodfills in many different IP networks, and no honest router lists them.
// The returned function counts the messages that they have received since.
func (n *Network) Introduce(to i2p.Hash, strangers int) (received func() int) {
	n.mu.Lock()
	t, all := n.transports[to], make([]*peer, strangers)
	for i := range all {
		all[i] = n.newPeerLocked(-len(n.peers), 0, time.Now())
	}
	n.mu.Unlock()
	for _, p := range all {
		t.config.Learned(p.info(time.Now()))
		t.config.Receive(p.hash, p.routerInfoMessage())
	}
	return n.countReceived(all)
}

// countReceived returns a function that counts the messages that the peers have received.
func (n *Network) countReceived(peers []*peer) func() int {
	return func() (sum int) {
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, p := range peers {
			sum += p.received
		}
		return sum
	}
}

var _ routerenv.Machine = (*Machine)(nil)
