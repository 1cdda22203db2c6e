package netsim

import (
	"math/rand/v2"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A Peer describes a simulated router. It is for models of other I2P implementations, which
// exchange no messages but must face the same conditions as real routers.
type Peer struct {
	Hash i2p.Hash
	Caps string

	peer    *peer
	joinsAt time.Time
}

// Population returns all peers that exist between start and end in a Network created at start.
func Population(c Config, start, end time.Time) (all []*Peer) {
	n := newNetwork(c, start)
	for slot := range n.slots {
		for generation, joins := uint64(0), start; joins.Before(end); generation++ {
			p := n.newPeerLocked(slot, generation, joins)
			all = append(all, &Peer{Hash: p.hash, Caps: p.caps, peer: p, joinsAt: joins})
			joins = p.leavesAt
		}
	}
	return all
}

// Known reports whether floodfills list the peer at the given time.
func (p *Peer) Known(at time.Time) bool {
	return !at.Before(p.joinsAt) && p.peer.listedAt(at)
}

// Running reports whether the peer is running at the given time.
func (p *Peer) Running(at time.Time) bool { return p.peer.lastSeen(at).Equal(at) }

// Forward returns a random delay that the peer takes to forward a message, and whether it forwards
// the message at all. Set connect for builds and for netDB messages outside a tunnel, which need a
// new connection.
func (p *Peer) Forward(r *rand.Rand, at time.Time, connect bool) (delay time.Duration, ok bool) {
	if delay = p.peer.drawDelay(r); connect {
		delay *= connectFactor
	}
	return delay, p.Running(at) && r.Float64() >= lossRate
}

// Decide returns the peer's randomly chosen response to a build request.
func (p *Peer) Decide(r *rand.Rand) (accept, reply bool) { return p.peer.drawDecision(r) }
