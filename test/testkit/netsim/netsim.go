// Package netsim simulates an I2P network as large as the public one. Real routers run in it on the
// virtual clock of testing/synctest. Everything above a router's transport is production code, with
// real messages and cryptography. DESIGN.md describes the model and its limits.
//
//	synctest.Test(t, func(t *testing.T) {
//		n := netsim.New(t, netsim.Config{Seed: 1})
//		site := n.NewSite(n.NewMachine().Start())
//		time.Sleep(time.Hour)
//		visit := site.Visit()
//	})
//
// Package i2p/simnet, by contrast, simulates stock routers as an I2CP client sees them.
package netsim

import (
	"cmp"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
)

const networkID = 99

// Config describes a network. The zero value models the public network.
type Config struct {
	// Seed determines the keys of sites, and the peers: their identities, their properties and when
	// they run. The real routers make their own random choices, so two runs with the same seed are
	// statistically alike, but not identical.
	Seed uint64
	// Routers is the number of honest peers, 30,000 if 0. Floodfills is how many of them are
	// floodfills, 2,000 if 0.
	Routers, Floodfills int
	// BuildSuccess is the approximate fraction of a router's tunnel builds that succeed, 0.25 if 0.
	BuildSuccess float64
	// Crowd is the number of additional peers in a single /16. They are fast, always run and accept
	// every tunnel. As floodfills they acknowledge stores but discard them, and list only each
	// other.
	Crowd int
	// Scattered gives each peer of the crowd an address in a random network instead.
	Scattered bool
	// Stored, if set, is called with each LeaseSet that a real router stores at a floodfill. It must
	// not call the Network.
	Stored func(Store)
	// Sealed, if set, is called with each encrypted message for the gateway of an inbound tunnel. It must
	// neither call the Network nor modify the message.
	Sealed func(garlic []byte)
	// Reliable makes all peers fast and reachable. They always run, accept every tunnel, lose nothing and never pause,
	// no floodfill keeps an outdated LeaseSet, and all Visitors are near, so that every failure is the test's doing.
	Reliable bool
}

// A Store is a LeaseSet with all that a floodfill learns when it is stored.
type Store struct {
	*i2p.LeaseSet2
	At        time.Time
	Floodfill i2p.Hash
	From      i2p.Hash  // the far end of the outbound tunnel
	Reply     i2p.Lease // where the acknowledgement goes; End is zero
}

// A Network is a set of simulated peers and of Machines with real routers.
type Network struct {
	t       testing.TB
	config  Config
	start   time.Time
	journal journal
	log     *slog.Logger // writes to journal
	// hasEdge makes peers publish SSU2 addresses, which only an edge uses.
	hasEdge atomic.Bool

	// mu guards the fields below, and all peers, Machines and transports. It is not held while a
	// router or a hop handles a message.
	mu                    sync.Mutex
	rand                  *rand.Rand
	siteKeys, visitorKeys *rand.Rand
	acceptance            float64 // probability that an average hop accepts a build request
	slots                 []*peer // floodfills first; nil until needed
	peers                 map[i2p.Hash]*peer
	floodfills            []*peer // sorted by hash
	hops                  map[*peer]*hop
	leaseSets             map[i2p.Hash]map[*peer]leaseSet
	transports            map[i2p.Hash]*simTransport
	visitors              map[i2p.Hash]*Visitor // by gateway
	machines              int
	silent                uint64 // percentage of floodfills that do not answer
	seedAge               time.Duration
}

// New returns a network that runs until the test ends. It must be called in a synctest bubble. If the
// test fails, the network keeps its log in a file.
func New(t testing.TB, c Config) *Network {
	n := newNetwork(c, time.Now())
	n.t = t
	n.log = slog.New(slog.NewTextHandler(&n.journal, &slog.HandlerOptions{Level: slog.LevelDebug}))
	t.Cleanup(func() {
		if t.Failed() {
			n.KeepLog(t)
		}
	})
	n.indexFloodfillsLocked()
	var running sync.WaitGroup
	running.Go(func() {
		for retry.Sleep(t.Context(), sweepInterval) {
			n.sweep()
		}
		n.sweep()
	})
	t.Cleanup(running.Wait)
	return n
}

func newNetwork(c Config, start time.Time) *Network {
	c.Routers, c.Floodfills = cmp.Or(c.Routers, 30_000), cmp.Or(c.Floodfills, 2000)
	n := &Network{
		config: c, start: start, rand: rand.New(rand.NewPCG(c.Seed, 0)),
		siteKeys: rand.New(rand.NewPCG(c.Seed, siteKeyStream)), visitorKeys: rand.New(rand.NewPCG(c.Seed, visitorKeyStream)),
		slots: make([]*peer, c.Crowd+c.Routers), peers: map[i2p.Hash]*peer{}, hops: map[*peer]*hop{},
		leaseSets: map[i2p.Hash]map[*peer]leaseSet{}, transports: map[i2p.Hash]*simTransport{}, visitors: map[i2p.Hash]*Visitor{},
	}
	n.SetBuildSuccess(cmp.Or(c.BuildSuccess, profile.BuildSuccess))
	return n
}

// selectionGain is how much more often a router's builds succeed than builds through three average
// peers. A router does better because it prefers good peers and some of its tunnels are shorter.
// Published success rates include that gain.
const selectionGain = 1.4

// SetBuildSuccess changes Config.BuildSuccess.
func (n *Network) SetBuildSuccess(p float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.acceptance = math.Cbrt(p / selectionGain)
}

// SetSilentFloodfills makes a percentage of the floodfills ignore stores and lookups.
func (n *Network) SetSilentFloodfills(percent int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.silent = uint64(percent)
}

// SetStopped makes a peer drop all messages, or work again.
func (n *Network) SetStopped(router i2p.Hash, stopped bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.peers[router]; p != nil {
		p.stopped.Store(stopped)
	}
}

// Populate creates all peers now rather than on first use, so that the simulation's own memory does
// not grow afterwards.
func (n *Network) Populate() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for slot := range n.slots {
		n.peerLocked(slot)
	}
}

// InCrowd reports whether a router is one of the peers added by Config.Crowd.
func (n *Network) InCrowd(router i2p.Hash) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peers[router]
	return p != nil && p.crowd
}

// HostileNeighbours returns how many peers of the crowd are closer to a key on a day than any honest
// floodfill that is running.
func (n *Network) HostileNeighbours(key i2p.Hash, day time.Time) int {
	const enough = 32
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.IndexFunc(n.closestLocked(key, day, enough, (*peer).running), func(p *peer) bool { return !p.crowd })
}

const (
	sweepInterval = 10 * time.Minute
	// hopLifetime is longer than the lifetime of a transit tunnel.
	hopLifetime = 12 * time.Minute
)

// sweep replaces floodfills that have left, and releases expired LeaseSets and hops.
func (n *Network) sweep() {
	n.mu.Lock()
	if len(n.transports) > 0 { // skip the work while no router runs, so that idle weeks are cheap
		n.indexFloodfillsLocked()
	}
	n.expireLocked()
	var idle []*tunnel.Tunnels
	for p, h := range n.hops {
		if time.Since(h.lastRequest) > hopLifetime || n.t.Context().Err() != nil {
			idle = append(idle, n.removeHopLocked(p)...)
		}
		maps.DeleteFunc(h.transits, func(_ uint32, t *transit) bool { return time.Since(t.builtAt) > hopLifetime })
		h.requests = slices.DeleteFunc(h.requests, func(r buildRequest) bool { return time.Since(r.at) > hopLifetime })
	}
	n.mu.Unlock()
	closeAll(idle)
}

// removeHopLocked discards a peer's transit tunnels, and returns them for closeAll.
func (n *Network) removeHopLocked(p *peer) []*tunnel.Tunnels {
	h := n.hops[p]
	if h == nil {
		return nil
	}
	delete(n.hops, p)
	return []*tunnel.Tunnels{h.accepting, h.refusing}
}

func closeAll(all []*tunnel.Tunnels) {
	for _, tunnels := range all {
		if tunnels != nil {
			tunnels.Close()
		}
	}
}

func (n *Network) indexFloodfillsLocked() {
	n.floodfills = n.floodfills[:0]
	for slot := range n.config.Crowd + n.config.Floodfills {
		n.floodfills = append(n.floodfills, n.peerLocked(slot))
	}
	slices.SortFunc(n.floodfills, func(a, b *peer) int { return cmp.Compare(a.position, b.position) })
}

// profile gives the hops their losses and pauses, and the visitors their round trips.
var profile = netprofile.Public()

// lossRate is the probability that a running peer drops a message. Each direction has two tunnels.
var lossRate = profile.Loss / (2 * netprofile.HopsPerTunnel)

// sendLocked delivers a copy of m to a peer or a real router after the given delay.
func (n *Network) sendLocked(from, to i2p.Hash, m i2np.Message, delay time.Duration) {
	m.Body = slices.Clone(m.Body)
	n.reportSealed(m)
	if t := n.transports[to]; t != nil {
		time.AfterFunc(delay, func() { t.receive(from, m) })
		return
	}
	if v := n.visitors[to]; v != nil {
		time.AfterFunc(delay+v.tunnelDelayLocked(), func() { v.receive(m) })
		return
	}
	p := n.peers[to]
	if p == nil {
		n.dropped("unknown recipient", from, to, m)
		return
	}
	if local := p.edge != nil && n.transports[from] != nil; !local && !n.config.Reliable && n.rand.Float64() < lossRate {
		n.dropped("random loss", from, to, m)
		return
	}
	sender := n.peers[from]
	if sender != nil {
		extra, loss := n.crossUplinkLocked(sender, p)
		if loss != "" {
			n.dropped(loss, from, to, m)
			return
		}
		wait, ok := queueInTunnelLocked(sender, p, m)
		if !ok {
			n.dropped("tunnel is full", from, to, m)
			return
		}
		delay += extra + wait
	}
	deliver := func() { time.AfterFunc(delay, func() { p.receive(from, m) }) }
	if sender != nil && sender.edge != nil {
		sender.edge.Line.Send(to, len(m.Body), deliver)
		if sender.edge.Line.DiscardIfOver(to, maxEdgeQueue) {
			n.dropped("the edge's queue is full", from, to, m)
		}
		return
	}
	deliver()
}

// gatewayHeader is the size of the tunnel ID and the length that begin a TunnelGateway message.
const gatewayHeader = 4 + 2

// reportSealed calls Config.Sealed if m is such a message.
func (n *Network) reportSealed(m i2np.Message) {
	if n.config.Sealed == nil || m.Type != i2np.TypeTunnelGateway {
		return
	}
	if inner := testkit.Must(i2np.Parse(m.Body[gatewayHeader:])); inner.Type == i2np.TypeGarlic {
		n.config.Sealed(testkit.Must(i2np.Sealed(inner.Body)))
	}
}
