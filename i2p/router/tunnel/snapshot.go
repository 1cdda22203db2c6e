package tunnel

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/syncs"
)

// A snapshot is snapshotVersion, followed by a savedHeader and the savedHops of each tunnel. Tunnel
// messages have random IVs and no counters, so an outdated snapshot repeats no nonce.
const snapshotVersion = 1

// retiredSide is the side of a tunnel that only receives. The others are indices into Pool.sides, where
// the inbound ones come first.
const retiredSide, firstOutboundSide = 5, 3

// A savedTunnel is all that is needed to use a tunnel again.
type savedTunnel struct {
	savedHeader
	route []savedHop
}

type savedHeader struct {
	Pool                 poolName
	Side                 uint8
	RouteLength          uint8
	Inbound, HasEdge     bool
	RequestedAt, SavedAt int64 // Unix nanoseconds
	// These are the tunnel's IDs at its first hop, at its last hop, and after that.
	FirstID, LastHopID, LastID uint32

	// These are as in path.
	Listed, Manual, Replaced, Used bool
	Order                          uint64
	BuildRTT                       time.Duration
}

type savedHop struct {
	Hop
	Layer, IV [32]byte
}

// monotonic converts Unix nanoseconds to a time that later steps of the clock do not affect.
func monotonic(unixNano int64) time.Time {
	now := time.Now()
	return now.Add(time.Unix(0, unixNano).Sub(now))
}

// saved returns the parts of a savedTunnel that the hops have agreed to.
func (p *plan) saved() (s savedTunnel) {
	s.Inbound = p.inbound
	s.FirstID = p.firstTunnelID
	s.LastHopID = p.lastHopID
	s.LastID = p.number
	s.RouteLength = uint8(len(p.hops))
	for i, hop := range p.hops {
		s.route = append(s.route, savedHop{hop, p.keys[i].layer, p.keys[i].iv})
	}
	return s
}

// plan is the inverse of plan.saved.
func (s *savedTunnel) plan() *plan {
	p := &plan{inbound: s.Inbound, firstTunnelID: s.FirstID, lastHopID: s.LastHopID, number: s.LastID}
	for _, hop := range s.route {
		p.hops = append(p.hops, hop.Hop)
		p.keys = append(p.keys, hopKeys{layer: hop.Layer, iv: hop.IV})
	}
	return p
}

// publicHops returns the route without the edge.
func (s *savedTunnel) publicHops() []Hop {
	switch route := s.plan().hops; {
	case !s.HasEdge:
		return route
	case s.Inbound:
		return route[:len(route)-1]
	default:
		return route[1:]
	}
}

func (s *savedTunnel) neighbour() savedHop {
	if s.Inbound {
		return s.route[len(s.route)-1]
	}
	return s.route[0]
}

func (s *savedTunnel) dropAt() time.Time {
	return monotonic(s.RequestedAt).Add(tunnelLifetime + linger)
}

// saveLocked returns the tunnels that a successor of the pool can use.
func (p *Pool) saveLocked() (all []savedTunnel) {
	if p.anonymous {
		return nil
	}
	now := time.Now()
	add := func(side int, paths []*path) {
		for _, path := range paths {
			if path.startup || path.disconnected {
				continue
			}
			s := path.agreed
			s.Pool = p.name()
			s.Side = uint8(side)
			if path.dead {
				s.Side = retiredSide
			}
			s.HasEdge = len(path.route) > len(path.hops)
			s.SavedAt = now.UnixNano()
			s.RequestedAt = s.SavedAt - int64(now.Sub(path.requestedAt)) // the clock may have been set since
			s.Listed = path.listed
			s.Manual = path.manual
			s.Replaced = path.replaced
			s.Used = path.used.Load()
			s.Order = path.order
			s.BuildRTT = path.buildRTT
			all = append(all, s)
		}
	}
	for i, s := range p.sides() {
		add(i, s.paths)
	}
	add(retiredSide, p.retired)
	return all
}

// Snapshot encodes our own tunnels for Restore in the next process. The result contains their keys.
func (t *Tunnels) Snapshot() []byte {
	b := []byte{snapshotVersion}
	for _, s := range t.saveAll() {
		b, _ = binary.Append(b, binary.BigEndian, s.savedHeader) // Append fails only for types without a fixed size
		b, _ = binary.Append(b, binary.BigEndian, s.route)
	}
	return b
}

func (t *Tunnels) saveAll() (all []savedTunnel) {
	t.parkMu.Lock()
	defer t.parkMu.Unlock()
	for _, p := range t.allPools() {
		p.mu.Lock()
		all = append(all, p.saveLocked()...)
		p.mu.Unlock()
	}

	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, family := range t.parked {
		for _, k := range family {
			all = append(all, k.savedTunnel)
		}
	}
	return all
}

// SnapshotDue returns a channel that receives a value when the last Snapshot has become incomplete.
func (t *Tunnels) SnapshotDue() <-chan struct{} { return t.snapshotDue }

func (t *Tunnels) requestSnapshot() {
	syncs.Signal(t.snapshotDue)
}

// Restore keeps the unexpired tunnels of a Snapshot for their pools, as if these had been closed. It must
// be called before NewPool, and the router must have the same identity as before.
func (t *Tunnels) Restore(snapshot []byte) error {
	saved, err := parseSnapshot(snapshot)
	if err != nil {
		return fmt.Errorf("restore tunnels: %w", err)
	}
	t.park(slices.DeleteFunc(saved, func(s savedTunnel) bool { return time.Until(s.dropAt()) <= 0 }))
	return nil
}

func parseSnapshot(b []byte) (all []savedTunnel, err error) {
	if len(b) == 0 || b[0] != snapshotVersion {
		return nil, i2p.ErrUnsupported
	}
	for b = b[1:]; len(b) > 0; {
		var s savedTunnel
		headerSize, err := binary.Decode(b, binary.BigEndian, &s.savedHeader)
		if err != nil || !s.valid() {
			return nil, i2p.ErrInvalid
		}
		s.route = make([]savedHop, s.RouteLength)
		routeSize, err := binary.Decode(b[headerSize:], binary.BigEndian, s.route)
		if err != nil {
			return nil, i2p.ErrTruncated
		}
		all = append(all, s)
		b = b[headerSize+routeSize:]
	}
	return all, nil
}

func (h *savedHeader) valid() bool {
	switch {
	case h.RouteLength == 0, h.RouteLength > maxRecords, h.HasEdge && h.RouteLength == 1:
		return false
	case h.Side >= retiredSide:
		return h.Side == retiredSide
	}
	return h.Inbound == (h.Side < firstOutboundSide)
}
