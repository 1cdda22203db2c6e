package netsim

import (
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/protocol/edgedir"
	"github.com/onelease/onelease/internal/testkit"
)

// These constants describe the model of an edge. DESIGN.md lists which values are assumptions.
const (
	// localDelay is the delay between an edge and the router on its machine.
	localDelay = 100 * time.Microsecond
	// edgePerNeighbour is an edge's limit on transit tunnels per neighbour. It is too high to be
	// reached, since i2pd has no such limit.
	edgePerNeighbour = 100_000
	// The edge's netDb contains one of every netDbStride peers, and is saved every netDbInterval.
	netDbStride   = 15
	netDbInterval = 12 * time.Hour
	// A new connection to a firewalled router needs an introducer. The introduction takes
	// introductionTrips one-way delays, and fails with probability introductionFailure. If both
	// routers are firewalled, it fails twice as often.
	introductionFailure = 0.25
	introductionTrips   = 4
)

// An edge is the state of a peer that models an i2pd in front of a real router.
type edge struct {
	lastUsed map[i2p.Hash]time.Time // when each of its connections was last used
	refusing bool
}

// NewMachineBehindEdge returns a machine whose router connects only to a model of an i2pd on the
// same machine. That i2pd never stops, and accepts every tunnel. The Machine's faults affect only
// the connection between the router and the i2pd.
func (n *Network) NewMachineBehindEdge(firewalled bool) *Machine {
	n.hasEdge.Store(true)
	m := n.NewMachine()
	m.Config.Edge = n.t.TempDir()
	n.mu.Lock()
	p := n.newPeerLocked(-len(n.peers)-1, 0, time.Now())
	p.edge, p.crowd, p.floodfill = &edge{lastUsed: map[i2p.Hash]time.Time{}}, false, false
	m.edge = p.edge
	p.caps, p.ipv4, p.delay = "XR", m.address, localDelay
	if firewalled {
		p.caps, p.ipv4, m.address = "XU", netip.Addr{}, edgedir.LinkAddress
	}
	n.mu.Unlock()

	write := func(name string, content []byte) {
		testkit.WriteFile(n.t, filepath.Join(m.Config.Edge, name), content, 0o640)
	}
	write("i2pd.conf", fmt.Appendln(nil, "port =", port))
	write("ntcp2.keys", make([]byte, 32+32+16)) // only the IV is read
	var netDbSaved time.Time
	save := func() {
		write("router.info", p.info(time.Now()).Bytes())
		n.mu.Lock()
		defer n.mu.Unlock()
		maps.DeleteFunc(p.edge.lastUsed, func(_ i2p.Hash, at time.Time) bool { return time.Since(at) > idleTimeout })
		if time.Since(netDbSaved) < netDbInterval {
			return
		}
		netDbSaved = time.Now()
		for slot := 0; slot < len(n.slots); slot += netDbStride {
			if other := n.peerLocked(slot); other.listed() {
				write(filepath.Join(edgedir.NetDB, "r0", "routerInfo-"+strconv.Itoa(slot)+".dat"), other.info(time.Now()).Bytes())
			}
		}
	}
	save()
	var saving sync.WaitGroup
	saving.Go(func() {
		for retry.Sleep(n.t.Context(), sweepInterval) {
			save()
		}
	})
	n.t.Cleanup(saving.Wait)
	return m
}

// SetEdgeRefusing makes the machine's edge refuse all new tunnels, as an i2pd does whose transit
// limits are reached, or accept them again. Existing tunnels keep working.
func (m *Machine) SetEdgeRefusing(refusing bool) {
	m.n.mu.Lock()
	defer m.n.mu.Unlock()
	m.edge.refusing = refusing
}

// withSSU2 adds an SSU2 address for each NTCP2 address, because a firewalled edge is reachable only
// over SSU2.
func withSSU2(addresses []i2p.RouterAddress) []i2p.RouterAddress {
	for _, a := range addresses {
		a.Style, a.Options = "SSU2", maps.Clone(a.Options)
		a.Options["i"] = a.Options["s"] // any 32 bytes
		addresses = append(addresses, a)
	}
	return addresses
}

// echoLocked acknowledges a store at an edge, and discards it.
func (p *peer) echoLocked(s i2np.DatabaseStore) {
	if s.Token != 0 {
		p.n.sendLocked(p.hash, s.Gateway, i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{ID: s.Token, At: time.Now()}.Body()), localDelay)
	}
}

// crossUplinkLocked returns the additional delay of a message between two peers, and whether the
// message arrives. Only the connections of edges are modelled; Config.BuildSuccess accounts for the
// failures of other peers' connections.
func (n *Network) crossUplinkLocked(from, to *peer) (delay time.Duration, ok bool) {
	edgePeer, other := from, to
	if edgePeer.edge == nil {
		edgePeer, other = to, from
	}
	if edgePeer.edge == nil {
		return 0, true
	}
	if time.Since(edgePeer.edge.lastUsed[other.hash]) > idleTimeout && !to.ipv4.IsValid() {
		failure := introductionFailure
		if !from.ipv4.IsValid() {
			failure *= 2
		}
		if n.rand.Float64() < failure {
			return 0, false
		}
		delay = introductionTrips * medianDelay
	}
	edgePeer.edge.lastUsed[other.hash] = time.Now()
	return delay, true
}
