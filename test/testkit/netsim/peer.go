package netsim

import (
	"context"
	"crypto/ecdh"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/testkit"
)

// These constants describe the population. DESIGN.md lists which figures are published and which
// are assumed.
const (
	firewalledShare = 0.45 // of all routers; no floodfill is firewalled
	dualStackShare  = 0.3  // of reachable routers
	slowShare       = 0.4  // class L, of reachable routers that are not floodfills

	// A part-time router runs for onlineShare of a period of 4 to 24 hours.
	partTimeShare          = 0.5
	partTimeFloodfillShare = 0.2
	onlineShare            = 0.6
	// Identities have exponentially distributed lifetimes. Each one that leaves is replaced by a
	// new one.
	meanLifetime = 7 * 24 * time.Hour

	// The delay of a hop is log-normal with this median; with jitter its mean is 125 ms.
	medianDelay = 88 * time.Millisecond
	// republishInterval is how often a running router publishes a RouterInfo: 39 minutes and some jitter.
	// (i2pd 2.59, RouterContext.cpp: SchedulePublish.)
	republishInterval = 40 * time.Minute
)

// A peer is a simulated router. It has no goroutine unless it is a hop.
type peer struct {
	n          *Network
	keys       *i2p.RouterKeys
	hash       i2p.Hash
	position   uint64 // the first 8 bytes of hash
	caps       string
	ipv4, ipv6 netip.Addr // invalid if it publishes none
	floodfill  bool
	crowd      bool
	stopped    atomic.Bool // a test has stopped it
	edge       *Edge       // nil unless a real router runs behind it
	delay      time.Duration
	quality    float64 // multiplies the network's acceptance rate

	generation    uint64
	leavesAt      time.Time
	period, phase time.Duration // period is 0 if it always runs

	received int // number of messages received
}

// peerLocked returns the current occupant of a slot.
func (n *Network) peerLocked(slot int) *peer {
	p := n.slots[slot]
	if p == nil {
		p = n.newPeerLocked(slot, 0, n.start)
	}
	for time.Since(p.leavesAt) > listedFor {
		delete(n.peers, p.hash)
		p = n.newPeerLocked(slot, p.generation+1, p.leavesAt)
	}
	n.slots[slot] = p
	return p
}

func (n *Network) newPeerLocked(slot int, generation uint64, joinsAt time.Time) *peer {
	r := rand.New(rand.NewPCG(n.config.Seed<<32|generation, uint64(slot)))
	secret, host := drawBytes(r), drawBytes(r)
	p := &peer{
		n: n, keys: testkit.Must(i2p.NewRouterKeys(testkit.Must(ecdh.X25519().NewPrivateKey(secret[:])), drawBytes(r), drawBytes(r))),
		floodfill: slot < n.config.Crowd+n.config.Floodfills, caps: "XfR",
		ipv4:  netip.AddrFrom4([4]byte{20 + host[0]%60, host[1], host[2], 1}),
		delay: time.Duration(float64(medianDelay) * math.Exp(r.NormFloat64()/2)), quality: 0.75 + r.Float64()/2,
		generation: generation, leavesAt: joinsAt.Add(time.Duration(r.ExpFloat64() * float64(meanLifetime))),
		phase: time.Duration(r.Int64N(int64(24 * time.Hour))),
	}
	p.hash = p.keys.Identity.Hash()
	p.position = binary.BigEndian.Uint64(p.hash[:])
	n.peers[p.hash] = p
	if slot < n.config.Crowd { // includes the peers of Introduce, whose slots are negative
		p.crowd = true
		p.makeReliable(joinsAt)
		if slot >= 0 && !n.config.Scattered {
			p.ipv4 = netip.AddrFrom4([4]byte{99, 1, host[2], host[3]})
		}
		return p
	}
	if n.config.Reliable {
		p.makeReliable(joinsAt)
		if !p.floodfill {
			p.caps = "XR"
		}
		return p
	}
	partTime := partTimeFloodfillShare
	if !p.floodfill {
		partTime, p.caps = partTimeShare, []string{"OR", "PR", "XR"}[r.IntN(3)]
		if r.Float64()*float64(n.config.Routers-n.config.Floodfills) < firewalledShare*float64(n.config.Routers) {
			p.caps, p.ipv4 = "LU", netip.Addr{}
		} else if r.Float64() < slowShare {
			p.caps = "LR"
		}
	}
	switch percent := r.IntN(100); { // congestion flags
	case percent < 7:
		p.caps, p.quality = p.caps+"D", p.quality/2
	case percent < 12:
		p.caps, p.quality = p.caps+"E", p.quality/10
	case percent < 16:
		p.caps, p.quality = p.caps+"G", 0
	}
	if p.ipv4.IsValid() && r.Float64() < dualStackShare {
		p.ipv6 = netip.AddrFrom16([16]byte{0x2a, host[4], host[5], host[6], 15: 1})
	}
	if r.Float64() < partTime {
		p.period = 4*time.Hour + time.Duration(r.Int64N(int64(20*time.Hour)))
	}
	return p
}

// i2pdPercent is the assumed share of peers that follow i2pd's rules where Java I2P has others.
const i2pdPercent = 30

func (p *peer) isI2PD() bool { return p.edge != nil || p.inSample(1, i2pdPercent) }

// makeReliable makes p fast, accept every tunnel, and never leave.
func (p *peer) makeReliable(joinsAt time.Time) {
	p.delay = medianDelay / 4
	p.quality = math.MaxFloat64
	p.leavesAt = joinsAt.AddDate(100, 0, 0)
}

// lastSeen returns the latest time, no later than at, when the peer was running.
func (p *peer) lastSeen(at time.Time) time.Time {
	if at.After(p.leavesAt) {
		at = p.leavesAt
	}
	if p.period == 0 {
		return at
	}
	offline := (time.Duration(at.UnixNano())+p.phase)%p.period - time.Duration(onlineShare*float64(p.period))
	return at.Add(-max(offline, 0))
}

func (p *peer) running() bool { return !p.stopped.Load() && time.Since(p.lastSeen(time.Now())) == 0 }

// signedAt returns the date of the newest RouterInfo that the peer had published at the given time.
func (p *peer) signedAt(at time.Time) time.Time {
	return p.lastSeen(at).Add(-p.phase).Truncate(republishInterval).Add(p.phase)
}

// info returns the newest RouterInfo that the peer had signed at the given time.
func (p *peer) info(at time.Time) *i2p.RouterInfo {
	info := i2p.RouterInfo{
		Published: p.signedAt(at),
		Options:   i2p.Mapping{"caps": p.caps, "netId": strconv.Itoa(networkID), "router.version": "0.9.68"},
	}
	if p.edge != nil && p.edge.startedAt.Load().After(info.Published) {
		info.Published = *p.edge.startedAt.Load()
	}
	for _, host := range []netip.Addr{p.ipv4, p.ipv6} {
		if host.IsValid() {
			info.Addresses = append(info.Addresses, ntcp2.Keys{Static: p.keys.Encryption}.Address(netip.AddrPortFrom(host, port)))
		}
	}
	if p.edge != nil && len(info.Addresses) == 0 {
		info.Addresses = append(info.Addresses, ntcp2.Keys{Static: p.keys.Encryption}.HiddenAddress(true, false))
	}
	if p.n.hasEdge.Load() {
		info.Addresses = withSSU2(info.Addresses)
	}
	return testkit.Must(i2p.SignRouterInfo(info, p.keys))
}

func (p *peer) delayLocked() time.Duration { return p.drawDelay(p.n.rand) }

func (p *peer) drawDelay(r *rand.Rand) time.Duration {
	return time.Duration(float64(p.delay) * (1 + r.ExpFloat64()/4))
}

// drawDecision randomly chooses the response to a build request. In half of all failures the peer
// does not reply, which stands for unreachable next hops and full queues. i2pd's refusal itself is never
// silent. (i2pd 2.59, TransitTunnel.cpp: HandleShortTransitTunnelBuildMsg.)
func (p *peer) drawDecision(r *rand.Rand) (accept, reply bool) {
	accept = r.Float64() < p.n.acceptance*p.quality
	return accept, accept || r.IntN(2) != 0
}

// A hop handles a peer's transit tunnels. It runs the production transit code with Java I2P's
// per-neighbour limits.
type hop struct {
	accepting, refusing *tunnel.Tunnels // nil until needed
	lastRequest         time.Time
	requests            []buildRequest      // not yet in transits
	transits            map[uint32]*transit // by number
}

// perNeighbour allows Java I2P's four transit tunnels per neighbour, plus the two that are reserved
// for the router's own tunnels.
const perNeighbour = 6

// maxOverdue is how long after its expiry i2pd still accepts a tunnel's message. (i2pd 2.59, Tunnel.cpp: Run;
// I2NPProtocol.cpp: IsExpired.)
const maxOverdue = time.Minute

func (p *peer) receive(from i2p.Hash, m i2np.Message) {
	if !p.running() {
		p.n.dropped("recipient is not running", from, p.hash, m)
		return
	}
	if p.holds(from, m) {
		return
	}
	if p.isI2PD() && isForTunnel(m) && time.Since(m.Expires) > maxOverdue {
		p.n.dropped("expired", from, p.hash, m)
		return
	}
	sender := from
	if m.Type == i2np.TypeGarlic {
		cloves, err := i2np.OpenForRouter(p.keys.Encryption, m.Body)
		if err != nil || len(cloves) == 0 {
			p.n.dropped("garlic for another key", from, p.hash, m)
			return
		}
		from, m = i2p.Hash{}, cloves[0].Message
	}
	if tunnels := p.dispatch(sender, m); tunnels != nil {
		p.handle(tunnels, from, m)
	}
}

// handle passes a message to the production transit code, and logs if that drops it.
func (p *peer) handle(tunnels *tunnel.Tunnels, from i2p.Hash, m i2np.Message) {
	before := tunnels.Stats().Drops
	header := i2np.Message{Type: m.Type, Body: slices.Clone(m.Body[:min(len(m.Body), 4)])} // Handle modifies the body
	tunnels.Handle(from, m)
	check := func() {
		if after := tunnels.Stats().Drops; after != before {
			p.n.dropped(fmt.Sprintf("the hop's drops rose from %+v to %+v", before, after), from, p.hash, header)
		}
	}
	if m.Type == i2np.TypeShortBuild {
		time.AfterFunc(time.Millisecond, check) // builds wait in a queue
	} else {
		check()
	}
}

// holds reports whether a fault of an edge delays a message.
func (p *peer) holds(from i2p.Hash, m i2np.Message) bool {
	if p.edge == nil {
		return false
	}
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	receive := func() { p.receive(from, m) }
	_, local := p.edge.identities[from]
	return (local && p.edge.local.holdLocked(receive)) || p.edge.process.holdLocked(receive)
}

// dispatch handles a netDB message, or returns the tunnels that a message is for. Only floodfills answer
// lookups. (i2pd 2.59, I2NPProtocol.cpp: HandleI2NPMessage.)
func (p *peer) dispatch(from i2p.Hash, m i2np.Message) *tunnel.Tunnels {
	n := p.n
	n.mu.Lock()
	defer n.mu.Unlock()
	p.received++
	switch {
	case n.t.Context().Err() != nil:
	case m.Type == i2np.TypeDatabaseStore && p.servesNetDBLocked():
		p.storeLocked(from, testkit.Must(i2np.ParseDatabaseStore(m.Body)))
	case m.Type == i2np.TypeDatabaseStore && p.edge != nil:
		p.echoLocked(testkit.Must(i2np.ParseDatabaseStore(m.Body)))
	case m.Type == i2np.TypeDatabaseLookup && p.servesNetDBLocked():
		p.handleLookupLocked(testkit.Must(i2np.ParseDatabaseLookup(m.Body)))
	case m.Type == i2np.TypeShortBuild:
		return p.decideLocked(from, m)
	case !isForTunnel(m):
		n.dropped("recipient does not answer such messages", from, p.hash, m)
	default:
		loss := p.useTunnelLocked(m)
		if loss == "" {
			return n.hops[p].accepting
		}
		n.dropped("recipient "+loss, from, p.hash, m)
	}
	return nil
}

// decideLocked accepts, refuses or ignores a build request.
func (p *peer) decideLocked(from i2p.Hash, request i2np.Message) *tunnel.Tunnels {
	n := p.n
	if p.edge != nil && p.edge.throttlesLocked(from) {
		n.dropped("burst of builds", from, p.hash, request)
		return nil
	}
	accept, reply := p.drawDecision(n.rand)
	if p.edge != nil {
		accept, reply = !p.edge.refusing, true
	}
	if !reply {
		n.dropped("build ignored", from, p.hash, request)
		return nil
	}
	if n.hops[p] == nil {
		n.hops[p] = &hop{transits: map[uint32]*transit{}}
	}
	h := n.hops[p]
	h.lastRequest = time.Now()
	if accept {
		p.noteBuildLocked(h, request)
	}
	tunnels := &h.refusing
	if accept {
		tunnels = &h.accepting
	}
	if *tunnels == nil {
		config := tunnel.Config{
			Router: p, Keys: p.keys, PerNeighbour: perNeighbour, Transit: tunnel.Transit{Off: !accept}, Logger: slog.New(slog.DiscardHandler),
		}
		if p.edge != nil {
			config.PerNeighbour = edgePerNeighbour
			config.Transit.Bandwidth = edgeBandwidth
		}
		*tunnels = tunnel.New(config)
	}
	return *tunnels
}

func (p *peer) Hash() i2p.Hash { return p.hash }

func (p *peer) Send(to i2p.Hash, m i2np.Message) error {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	delay := p.delayLocked()
	if p.edge != nil && p.n.transports[to] == nil {
		delay += medianDelay
	}
	if m.Type == i2np.TypeShortBuild || m.Type == i2np.TypeGarlic {
		delay *= connectFactor
	}
	delay += p.pause()
	p.n.sendLocked(p.hash, to, m, delay)
	return nil
}

// pause returns how long the peer holds a message that it forwards now. An edge pauses only if a test makes it.
func (p *peer) pause() time.Duration {
	if p.edge != nil || p.n.config.Reliable {
		return 0
	}
	return time.Until(profile.AfterPause(time.Now(), p.position, 1))
}

// connectFactor lengthens the delay of builds and netDB messages, which often need a new connection.
const connectFactor = 3

// A peer builds no tunnels of its own, so the following methods are stubs.
func (p *peer) Connect(context.Context, i2p.Hash) error       { return errors.ErrUnsupported }
func (p *peer) Choose(tunnel.Request) ([]tunnel.Hop, error)   { return nil, errors.ErrUnsupported }
func (p *peer) Built([]tunnel.Hop, time.Duration, int, error) {}

var _ tunnel.Router = (*peer)(nil)
