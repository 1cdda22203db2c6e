package netsim

import (
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/linetest"
)

// These constants describe the model of an edge. DESIGN.md lists which values are assumptions.
const (
	// localDelay is the delay between an edge and the router on its machine.
	localDelay = 100 * time.Microsecond
	// edgePerNeighbour is an edge's limit on transit tunnels per neighbour. It is too high to be
	// reached, since i2pd has no such limit. (i2pd 2.59, TransitTunnel.cpp: HandleShortTransitTunnelBuildMsg.)
	edgePerNeighbour = 100_000
	// edgeBandwidth, in bytes per second, is also too high to be reached. Only Edge.Line and SetTunnelRate limit the traffic.
	edgeBandwidth = 1 << 30
	// An edge closes a connection on which more than maxEdgeQueue messages wait, and so loses them.
	// (i2pd 2.59, NTCP2.cpp: PostI2NPMessages.)
	maxEdgeQueue = 500
	// An edge handles maxBuildBurst build requests of a connection, and drops further ones until none has
	// arrived for buildPause. (i2pd 2.59, I2NPProtocol.cpp: I2NPMessagesHandler::PutNextMessage.)
	maxBuildBurst = 6
	buildPause    = 500 * time.Millisecond
	// The edge's netDb contains one of every netDbStride peers, and is saved every netDbInterval.
	// i2pd saves every minute, which would cost too much here. (i2pd 2.59, NetDb.cpp: Run.)
	netDbStride   = 15
	netDbInterval = 12 * time.Hour
	// A new connection to a firewalled router needs an introducer. The introduction takes
	// introductionTrips one-way delays, and fails with probability introductionFailure. If both
	// routers are firewalled, it fails twice as often.
	introductionFailure = 0.25
	introductionTrips   = 4
)

// An Edge is a model of the i2pd in front of a real router. edgefaults.go has the ways in which it
// fails. The Network's mutex guards it.
type Edge struct {
	// Line carries what the edge sends to other routers.
	Line linetest.Line

	peer     *peer
	dir      string
	lastUsed map[i2p.Hash]time.Time // when each of its connections was last used
	// startedAt identifies the current process. identities holds the process that first saw each
	// identity of the router.
	startedAt  atomic.Pointer[time.Time]
	identities map[i2p.Hash]time.Time
	netDbSaved time.Time
	bursts     map[i2p.Hash]burst // by sender

	tunnelRate      int // bytes per second; see SetTunnelRate
	tunnelBusyUntil map[tunnelEntry]time.Time
	edgeFaults
}

// NewMachineBehindEdge returns a machine whose router connects only to a model of an i2pd on the
// same machine. The Machine's own faults affect only the connection between the router and the i2pd.
func (n *Network) NewMachineBehindEdge(firewalled bool) *Machine {
	n.hasEdge.Store(true)
	m := n.NewMachine()
	m.Config.Edge = n.t.TempDir()
	n.mu.Lock()
	p := n.newPeerLocked(-len(n.peers)-1, 0, time.Now())
	e := &Edge{peer: p, dir: m.Config.Edge, lastUsed: map[i2p.Hash]time.Time{}, identities: map[i2p.Hash]time.Time{}, bursts: map[i2p.Hash]burst{}}
	e.tunnelBusyUntil = map[tunnelEntry]time.Time{}
	e.startedAt.Store(new(time.Now()))
	m.Edge, p.edge, p.crowd, p.floodfill = e, e, false, false
	p.caps, p.ipv4, p.delay = "XR", m.address, localDelay
	if firewalled {
		p.caps, p.ipv4, m.address = "XU", netip.Addr{}, netip.MustParseAddr("21.0.0.1") // a link address
	}
	n.mu.Unlock()

	e.write("i2pd.conf", fmt.Appendln(nil, "port =", port))
	e.write("ntcp2.keys", make([]byte, 32+32+16)) // only the IV is read
	e.save()
	var saving sync.WaitGroup
	saving.Go(func() {
		for retry.Sleep(n.t.Context(), sweepInterval) {
			e.save()
		}
	})
	n.t.Cleanup(saving.Wait)
	return m
}

func (e *Edge) write(name string, content []byte) {
	testkit.WriteFile(e.peer.n.t, filepath.Join(e.dir, name), content, 0o640)
}

// save writes the edge's directory.
func (e *Edge) save() {
	n := e.peer.n
	n.mu.Lock()
	defer n.mu.Unlock()
	e.write("router.info", e.peer.info(time.Now()).Bytes())
	maps.DeleteFunc(e.lastUsed, func(_ i2p.Hash, at time.Time) bool { return time.Since(at) > idleTimeout })
	maps.DeleteFunc(e.bursts, func(_ i2p.Hash, b burst) bool { return time.Since(b.lastAt) > buildPause })
	maps.DeleteFunc(e.tunnelBusyUntil, func(_ tunnelEntry, until time.Time) bool { return time.Now().After(until) })
	if e.netDbEmpty || time.Since(e.netDbSaved) < netDbInterval {
		return
	}
	e.netDbSaved = time.Now()
	for slot := 0; slot < len(n.slots); slot += netDbStride {
		if other := n.peerLocked(slot); other.listed() {
			e.write(filepath.Join(edgedir.NetDB, "r0", "routerInfo-"+strconv.Itoa(slot)+".dat"), other.info(time.Now()).Bytes())
		}
	}
}

// Introduce makes new floodfills contact the edge, which saves their RouterInfos. No other router knows
// them. It returns their hashes, and a function that counts the messages that they have received.
func (e *Edge) Introduce(strangers int) (hashes []i2p.Hash, received func() int) {
	n := e.peer.n
	n.mu.Lock()
	defer n.mu.Unlock()
	all := make([]*peer, strangers)
	for i := range all {
		all[i] = n.newPeerLocked(-len(n.peers)-1, 0, time.Now())
		hashes = append(hashes, all[i].hash)
		e.write(filepath.Join(edgedir.NetDB, "r1", "routerInfo-"+strconv.Itoa(i)+".dat"), all[i].info(time.Now()).Bytes())
	}
	return hashes, n.countReceived(all)
}

// admitLocked checks that no other process of the edge has seen an identity that connects to it.
func (e *Edge) admitLocked(identity i2p.Hash) {
	process := *e.startedAt.Load()
	if first, seen := e.identities[identity]; seen && !first.Equal(process) {
		e.peer.n.t.Errorf("the edge that started at %v got an identity that the one of %v had seen, want a new one", process, first)
	}
	e.identities[identity] = process
}

// A burst is a series of build requests without a pause.
type burst struct {
	requests int
	lastAt   time.Time
}

// throttlesLocked records a build request, and reports whether the edge drops it.
func (e *Edge) throttlesLocked(from i2p.Hash) bool {
	b := e.bursts[from]
	if time.Since(b.lastAt) > buildPause {
		b.requests = 0
	}
	e.bursts[from] = burst{b.requests + 1, time.Now()}
	return b.requests >= maxBuildBurst
}

// Identities returns the number of identities under which the router has connected.
func (e *Edge) Identities() int {
	e.peer.n.mu.Lock()
	defer e.peer.n.mu.Unlock()
	return len(e.identities)
}

// SetEdgeRefusing makes the machine's edge refuse all new tunnels, as an i2pd does whose transit
// limits are reached, or accept them again. Existing tunnels keep working.
func (m *Machine) SetEdgeRefusing(refusing bool) {
	m.Edge.change(func() { m.Edge.refusing = refusing })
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

// echoLocked acknowledges a store at an edge, and discards it. (i2pd 2.59, NetDb.cpp: HandleDatabaseStoreMsg.)
func (p *peer) echoLocked(s i2np.DatabaseStore) {
	if s.Token == 0 {
		return
	}
	reply := func() {
		_ = p.Send(s.Gateway, i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{ID: s.Token, At: time.Now()}.Body()))
	}
	if !p.edge.netDBThread.holdLocked(reply) {
		time.AfterFunc(0, reply)
	}
}

// crossUplinkLocked returns the additional delay of a message between two peers, or why the
// message is lost. Only the connections of edges are modelled; Config.BuildSuccess accounts for the
// failures of other peers' connections.
func (n *Network) crossUplinkLocked(from, to *peer) (delay time.Duration, loss string) {
	edgePeer, other := from, to
	if edgePeer.edge == nil {
		edgePeer, other = to, from
	}
	if edgePeer.edge == nil {
		return 0, ""
	}
	if edgePeer.edge.dropsLocked(other.hash) {
		return 0, "fault of the edge's uplink"
	}
	if time.Since(edgePeer.edge.lastUsed[other.hash]) > idleTimeout && !to.ipv4.IsValid() {
		failure := introductionFailure
		if !from.ipv4.IsValid() {
			failure *= 2
		}
		if n.rand.Float64() < failure {
			return 0, "introduction failed"
		}
		delay = introductionTrips * medianDelay
	}
	edgePeer.edge.lastUsed[other.hash] = time.Now()
	return delay, ""
}
