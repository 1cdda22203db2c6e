package backendtest

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/i2p/sam"
)

const (
	// Latency is how long a packet takes through a Net, one way.
	Latency = 20 * time.Millisecond
	// SessionAge is how old a peer's session must be before another frontend's router can replace
	// it, as in i2pd and Java I2P.
	SessionAge = 120 * time.Second
)

// failoverDelay is how long the peers of a router of NewEdgeNet lose their packets after it has failed:
// a few round trips.
const failoverDelay = 8 * Latency

// A Net is a network of frontends and peers, with simplified rules of one kind of router: see NewNet
// and NewEdgeNet. Package simnet implements the full rules of stock routers.
type Net struct {
	t         testing.TB
	frontends []*Frontend
	group     sync.WaitGroup

	mu      sync.Mutex
	remotes map[i2p.Destination]*peer
	loss    float64
	lost    int
	rng     *rand.Rand
	paths   *rand.Rand // seeds the peers' paths; nil unless they follow the public profile
}

// NewNet returns a Net that carries the packets sent through frontends, as stock routers do. A peer
// sends through the frontend that has its session. It switches to another frontend only if it
// receives a packet from that frontend after its session has reached SessionAge.
//
// The Net must be closed after the hosts and before the frontends.
func NewNet(t testing.TB, frontends []*Frontend) *Net {
	n := &Net{t: t, frontends: frontends, remotes: make(map[i2p.Destination]*peer)}
	for i, f := range frontends {
		f.OnSend(func(p sam.Packet) { n.send(i, p) })
	}
	return n
}

// NewEdgeNet is like NewNet, for Onelease routers such as those behind edges. Backends attach only to
// owner, which holds all sessions, so any of the routers can carry any peer. If a router is killed or
// frozen, its peers lose their packets for a few round trips, and then use the next router that is up.
// The routers must not be in use yet.
func NewEdgeNet(t testing.TB, owner *Frontend, routers []*Frontend) *Net {
	for _, f := range routers {
		f.owner = owner
	}
	n := NewNet(t, routers)
	owner.OnSend(func(p sam.Packet) {
		r := n.remote(p.Peer)
		if r == nil {
			return
		}
		if router := routers[r.route()]; !router.downFor(0) {
			p.ID = 0                      // the owner reports the status
			_ = samRouter{router}.Send(p) // never fails
		}
	})
	return n
}

// behindEdges reports whether the Net is from NewEdgeNet.
func (n *Net) behindEdges() bool { return n.frontends[0].owner != nil }

func (n *Net) remote(dest i2p.Destination) *peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.remotes[dest]
}

// Lose makes the Net drop each later packet with the given probability (0 to 1). seed seeds the
// random choice.
func (n *Net) Lose(probability float64, seed uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = probability
	n.rng = rand.New(rand.NewPCG(seed, seed))
}

// UsePublicProfile gives each later peer a path like a visitor's on the public network, beside Latency: a
// round trip of usually 1 to 5 s, a limited speed, losses and pauses. seed seeds the paths.
func (n *Net) UsePublicProfile(seed uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.paths = rand.New(rand.NewPCG(seed, 0))
}

// newPath returns the path of a new peer, or nil.
func (n *Net) newPath() *netprofile.Wire {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.paths == nil {
		return nil
	}
	return netprofile.Public().NewWire(n.paths.Uint64())
}

// carry passes a copy of p over one direction of a peer's path, and then over w. It counts the packet if it is lost.
func (n *Net) carry(p sam.Packet, path func([]byte, func([]byte)) bool, w wire, deliver func(sam.Packet)) {
	if n.shouldDrop() {
		return
	}
	delivered := path(bytes.Clone(p.Data), func(data []byte) {
		p.Data = data
		w.send(func() { deliver(p) })
	})
	if !delivered {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.lost++
	}
}

func (n *Net) shouldDrop() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	lost := n.loss > 0 && n.rng.Float64() < n.loss
	if lost {
		n.lost++
	}
	return lost
}

// Lost returns the number of lost packets.
func (n *Net) Lost() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lost
}

// send carries a packet from a frontend to its peer.
func (n *Net) send(frontend int, p sam.Packet) {
	if r := n.remote(p.Peer); r != nil {
		n.carry(p, r.path.ToVisitor, r.in, func(p sam.Packet) { r.receive(frontend, p) })
	}
}

// Close stops all peers.
func (n *Net) Close() {
	n.mu.Lock()
	remotes := n.remotes
	n.remotes = nil
	n.mu.Unlock()
	for _, r := range remotes {
		r.stop()
		r.in.close()
		r.out.close()
	}
	n.group.Wait()
}

// A wire simulates one direction of a network link. It runs the queued delivery functions in order,
// each after Latency.
type wire struct{ queue chan delivery }

type delivery struct {
	due     time.Time
	deliver func()
}

func newWire() wire { return wire{make(chan delivery, 1<<14)} }

// send queues deliver, or drops it if the queue is full, as a network would.
func (w wire) send(deliver func()) {
	select {
	case w.queue <- delivery{time.Now().Add(Latency), deliver}:
	default:
	}
}

func (w wire) run() {
	for p := range w.queue {
		if p.deliver == nil {
			return
		}
		time.Sleep(time.Until(p.due))
		p.deliver()
	}
}

// close makes run return. Packets sent later are never delivered.
func (w wire) close() { w.queue <- delivery{} }
