package backendtest

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
)

const (
	// Latency is how long a packet takes through a Net, one way.
	Latency = 20 * time.Millisecond
	// SessionAge is how old a peer's session must be before another frontend's router can replace
	// it, as in i2pd and Java I2P.
	SessionAge = 120 * time.Second
)

// A Net is a network of frontends and peers that follows simplified rules of stock routers. A peer
// sends through the frontend that has its session. It switches to another frontend only if it
// receives a packet from that frontend after its session has reached SessionAge. Package simnet
// implements the full rules.
type Net struct {
	t         testing.TB
	frontends []*Frontend
	group     sync.WaitGroup

	mu      sync.Mutex
	remotes map[i2p.Destination]*peer
	loss    float64
	lost    int
	rng     *rand.Rand
}

// NewNet returns a Net that carries the packets sent through frontends. It must be closed after the
// hosts and before the frontends.
func NewNet(t testing.TB, frontends []*Frontend) *Net {
	n := &Net{t: t, frontends: frontends, remotes: make(map[i2p.Destination]*peer)}
	for i, f := range frontends {
		f.OnSend(func(p sam.Packet) { n.send(i, p) })
	}
	return n
}

// Lose makes the Net drop each later packet with the given probability (0 to 1). seed seeds the
// random choice.
func (n *Net) Lose(probability float64, seed uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss, n.rng = probability, rand.New(rand.NewPCG(seed, seed))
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
	n.mu.Lock()
	r := n.remotes[p.Peer]
	n.mu.Unlock()
	if r != nil && !n.shouldDrop() {
		p.Data = bytes.Clone(p.Data)
		r.in.send(func() { r.receive(frontend, p) })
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
