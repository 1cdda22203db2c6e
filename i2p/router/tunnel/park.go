package tunnel

import (
	"bytes"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// Visitors use a published lease until it expires, so a tunnel outlives its pool:
//
//	in a pool --Pool.Close, or Snapshot and Restore--> parked --NewPool--> in its successor
//
// A parked tunnel sends nothing, and is forgotten when it expires.

const (
	// Parked tunnels hold this many messages in total for their next pools, for maxHeldAge each.
	maxHeldMessages = 2048
	maxHeldAge      = 30 * time.Second
)

// A poolName holds the fields of PoolConfig that identify a pool.
type poolName struct {
	Key         [32]byte
	Program     uint64
	Destination i2p.Hash
}

func (p *Pool) name() poolName { return poolName{p.cfg.Key, p.cfg.Program, p.cfg.Destination} }

// family returns the part of the name that a pool shares with all its possible successors.
func (n poolName) family() poolName {
	if n.Destination != (i2p.Hash{}) {
		return poolName{Destination: n.Destination}
	}
	return n
}

// A parkedTunnel is a tunnel without a pool. It is not modified.
type parkedTunnel struct {
	savedTunnel
	t *Tunnels
}

type heldMessage struct {
	tunnel *parkedTunnel
	at     time.Time
	from   i2p.Hash
	body   []byte
}

func (k *parkedTunnel) data(from i2p.Hash, b []byte) {
	t := k.t
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.held) == maxHeldMessages {
		t.held = t.held[1:]
		t.drops.unknownTunnel.Add(1)
	}
	t.held = append(t.held, heldMessage{k, time.Now(), from, bytes.Clone(b)})
}

func (k *parkedTunnel) gateway(i2np.Message) { k.t.drops.unknownTunnel.Add(1) }

// park keeps tunnels for the successors of their pools.
func (t *Tunnels) park(saved []savedTunnel) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range saved {
		k := &parkedTunnel{s, t}
		family := s.Pool.family()
		t.parked[family] = append(t.parked[family], k)
		if k.Inbound {
			t.receivers[k.LastID] = k
		}
		time.AfterFunc(time.Until(k.dropAt()), func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.unparkLocked(family, func(other *parkedTunnel) bool { return other == k })
		})
	}
}

// unparkLocked removes the matching tunnels of a family, and returns them.
func (t *Tunnels) unparkLocked(family poolName, match func(*parkedTunnel) bool) (removed []*parkedTunnel) {
	t.parked[family] = slices.DeleteFunc(t.parked[family], func(k *parkedTunnel) bool {
		if !match(k) {
			return false
		}
		if k.Inbound {
			delete(t.receivers, k.LastID)
		}
		removed = append(removed, k)
		return true
	})
	if len(t.parked[family]) == 0 {
		delete(t.parked, family)
	}
	return removed
}

// forgetParked forgets the parked tunnels whose neighbour is gone.
func (t *Tunnels) forgetParked(neighbour i2p.Hash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for family := range t.parked {
		t.unparkLocked(family, func(k *parkedTunnel) bool { return k.neighbour().Router == neighbour })
	}
}

// takeParked removes and returns the tunnels of a family, and the messages that they hold.
func (t *Tunnels) takeParked(family poolName) (tunnels []*parkedTunnel, held []heldMessage) {
	t.mu.Lock()
	defer t.mu.Unlock()
	tunnels = t.unparkLocked(family, func(*parkedTunnel) bool { return true })
	t.held = slices.DeleteFunc(t.held, func(m heldMessage) bool {
		switch {
		case time.Since(m.at) > maxHeldAge:
			t.drops.unknownTunnel.Add(1)
		case slices.Contains(tunnels, m.tunnel):
			held = append(held, m)
		default:
			return false
		}
		return true
	})
	return tunnels, held
}

// adopt takes over the tunnels of the pool's predecessors, and returns the messages that they hold.
func (p *Pool) adopt() []heldMessage {
	tunnels, held := p.t.takeParked(p.name().family())
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, k := range tunnels {
		path, err := p.t.open(p, k.publicHops(), k.plan(), monotonic(k.RequestedAt))
		if err != nil {
			continue // a new tunnel has just drawn its number
		}
		path.listed = k.Listed
		path.manual = k.Manual
		path.replaced = k.Replaced
		path.renewed = k.Replaced
		path.buildRTT = k.BuildRTT
		path.used.Store(k.Used)
		if p.supplying {
			path.order = k.Order
		}

		if s := p.sideForLocked(k); s != nil {
			p.addLocked(s, path)
		} else {
			p.removeLocked(path)
		}
		p.Doubt()
	}
	return held
}

// sideForLocked returns the side on which a parked tunnel returns to service. It returns nil if the
// tunnel may only receive.
func (p *Pool) sideForLocked(k *parkedTunnel) *side {
	if k.Side == retiredSide {
		return nil
	}
	if k.Inbound && k.Pool != p.name() { // it was ordered for another schedule
		return nil
	}

	s := p.sides()[k.Side]
	hops := k.publicHops()
	fits := len(hops) >= s.length && len(hops) <= s.length+max(p.cfg.variance(s.inbound), 0)
	if len(s.fixedHops) > 0 {
		fits = slices.Equal(hops, s.fixedHops)
	}
	if !fits {
		return nil
	}
	return s
}

// deliver passes held messages to their adopted tunnels.
func (t *Tunnels) deliver(held []heldMessage) {
	for _, m := range held {
		t.Handle(m.from, dataMessage(m.body))
	}
}

var _ receiver = (*parkedTunnel)(nil)
