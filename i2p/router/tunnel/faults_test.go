package tunnel

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// startPool creates a pool on the first node of a network, and waits until it has all its tunnels.
func startPool(t testing.TB, net *network, cfg PoolConfig) *Pool {
	t.Helper()
	n := net.order[0]
	n.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
	p := n.tunnels.NewPool(cfg)
	waitForFullPool(t, p, 10*time.Minute)
	return p
}

// waitForFullPool waits until p has all its tunnels, and fails the test after limit.
func waitForFullPool(t testing.TB, p *Pool, limit time.Duration) {
	t.Helper()
	waitFor(t, "full pool", limit, func() bool {
		in, out := p.Tunnels()
		return len(in) >= p.listed.quantity+p.inbound.quantity && len(out) >= p.outbound.quantity
	})
}

// TestBadLine checks that no message arrives modified or twice when the links drop, delay and
// duplicate messages.
func TestBadLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 20, unlimitedHops)
		var mu sync.Mutex
		got := map[uint32]int{}
		p := startPool(t, net, PoolConfig{Receive: func(_ *Inbound, m i2np.Message) {
			mu.Lock()
			defer mu.Unlock()
			got[m.ID]++
			if want := bytes.Repeat([]byte{byte(m.ID)}, len(m.Body)); !bytes.Equal(m.Body, want) {
				t.Errorf("message %d was modified", m.ID)
			}
		}})
		net.setIntercept(func(_, _ *node, m i2np.Message) (copies int, delay time.Duration) {
			if m.Type != i2np.TypeTunnelData {
				return 1, 0
			}
			switch rand.IntN(100) {
			case 0:
				return 0, 0
			case 1, 2, 3:
				return 3, 0
			case 4, 5, 6, 7, 8, 9:
				return 1, rand.N(300 * time.Millisecond)
			}
			return 1, 0
		})
		const messages = 1000
		for i := range messages {
			m := i2np.New(i2np.TypeData, nil)
			m.Body = bytes.Repeat([]byte{byte(m.ID)}, 10+rand.IntN(3000))
			lease := p.Leases()[i%defaultQuantity]
			if err := p.Outbound(uint64(i)).SendToTunnel(lease.Gateway, lease.Tunnel, m); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Millisecond)
		}
		time.Sleep(time.Second)
		mu.Lock()
		defer mu.Unlock()
		for id, n := range got {
			if n != 1 {
				t.Errorf("message %d arrived %d times, want once", id, n)
			}
		}
		if len(got) < messages*3/4 {
			t.Errorf("%d of %d messages arrived, want at least three quarters", len(got), messages)
		}
	})
}

// TestDeadHops checks that the tunnels of a lost neighbour are removed immediately, and that tunnel
// tests detect a more distant hop that silently stops forwarding.
func TestDeadHops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 40, unlimited)
		changes := make(chan []i2p.Lease, 100)
		p := startPool(t, net, PoolConfig{Changed: func(leases []i2p.Lease) { changes <- leases }})
		uses := func(r i2p.Hash) bool {
			in, out := p.Tunnels()
			return slices.ContainsFunc(in, func(x *Inbound) bool { return slices.Contains(x.Hops(), r) }) ||
				slices.ContainsFunc(out, func(x *Outbound) bool { return slices.Contains(x.Hops(), r) })
		}

		in, _ := p.Tunnels()
		neighbour := in[0].Hops()[2]
		net.nodes[neighbour].down.Store(true)
		for len(changes) > 0 {
			<-changes
		}
		start := time.Now()
		net.order[0].tunnels.Lost(neighbour)
		for _, lease := range <-changes {
			if lease.SameTunnel(in[0].Lease()) {
				t.Error("the lease of a tunnel whose last hop was lost is still listed")
			}
		}
		if took := time.Since(start); took > 0 {
			t.Errorf("Changed was called after %v, want immediately", took)
		}
		// Hops are chosen at random here, so one that stayed dead could fail every replacement.
		net.nodes[neighbour].down.Store(false)
		waitForFullPool(t, p, 30*time.Second)

		in, out := p.Tunnels()
		for _, distantHop := range []i2p.Hash{in[0].Hops()[0], out[0].Hops()[1]} {
			net.nodes[distantHop].dropsMessages.Store(true)
			start = time.Now()
			waitFor(t, "removal of a dead tunnel", time.Minute, func() bool { return !uses(distantHop) })
			if took := time.Since(start); took > 30*time.Second {
				t.Errorf("a tunnel with a dead hop was used for %v, want at most 30s", took)
			}
			net.nodes[distantHop].dropsMessages.Store(false)
			waitForFullPool(t, p, time.Minute)
		}
	})
}

// TestBadHops checks that routers that refuse, ignore or garble build messages only delay a pool.
func TestBadHops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 60, func(i int, cfg *Config) { cfg.Transit.Off = i%8 == 1 })
		for i, n := range net.order {
			n.dropsMessages.Store(i%8 == 2)
		}
		net.setIntercept(func(from, _ *node, m i2np.Message) (int, time.Duration) {
			if m.Type == i2np.TypeShortBuild && slices.Index(net.order, from)%8 == 3 {
				m.Body[rand.IntN(len(m.Body))]++
			}
			return 1, 0
		})
		tunnels := net.order[0].tunnels
		tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
		p := tunnels.NewPool(PoolConfig{Inbound: 10, Outbound: 10}) // enough builds to meet every kind of bad hop
		// With random hops about one build in five succeeds, and the last listed tunnel gets one
		// attempt every 15 s. By chance that can take longer than the lifetime of the first
		// tunnels.
		waitForFullPool(t, p, 6*tunnelLifetime)
		results := net.order[0].buildResults()
		if results["refused"] == 0 || len(results) < 3 {
			t.Errorf("build results = %v, want refused and garbled builds too", results)
		}
	})
}

// TestGivenHops checks that a build through given peers reports its result.
func TestGivenHops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 30, func(i int, cfg *Config) {
			cfg.Transit.Off, cfg.PerNeighbour = i == 3, 100
		})
		p := startPool(t, net, PoolConfig{Inbound: 1, Outbound: 1})
		hops := func(numbers ...int) (hops []Hop) {
			for _, i := range numbers {
				hops = append(hops, net.order[i].hop)
			}
			return hops
		}
		in, _, err := p.Build(t.Context(), hops(1, 2), true)
		if err != nil || in.Lease().Gateway != net.order[1].Hash() || !slices.Contains(p.Leases(), in.Lease()) {
			t.Errorf("Build = %v, %v; want a listed inbound tunnel with the given gateway", in, err)
		}
		var refusal *RefusedError
		if _, _, err = p.Build(t.Context(), hops(1, 3, 2), false); !errors.As(err, &refusal) || refusal.Router != net.order[3].Hash() {
			t.Errorf("Build through a refusing hop = %v, want a RefusedError for that hop", err)
		}
		net.order[4].dropsMessages.Store(true)
		if _, _, err = p.Build(t.Context(), hops(1, 4), false); !errors.Is(err, ErrNoReply) {
			t.Errorf("Build through a silent hop = %v, want ErrNoReply", err)
		}
		net.order[4].dropsMessages.Store(false) // the router's own tunnels may go through it
		p.Close()
		p = net.order[0].tunnels.NewPool(PoolConfig{Inbound: 2, Outbound: 1, InboundHops: hops(1, 6), OutboundHops: hops(7, 8, 9)})
		waitForFullPool(t, p, 10*time.Second)
		ins, outs := p.Tunnels()
		for _, in := range ins {
			if !slices.Equal(in.Hops(), []i2p.Hash{net.order[1].Hash(), net.order[6].Hash()}) {
				t.Errorf("inbound hops = %v, want InboundHops", in.Hops())
			}
		}
		if out := outs[0].Hops(); !slices.Equal(out, []i2p.Hash{net.order[7].Hash(), net.order[8].Hash(), net.order[9].Hash()}) {
			t.Errorf("outbound hops = %v, want OutboundHops", out)
		}
		net.order[5].down.Store(true)
		if _, _, err = p.Build(t.Context(), hops(5, 1), false); !errors.Is(err, ErrNeighbour) {
			t.Errorf("Build through a neighbour that is down = %v, want ErrNeighbour", err)
		}
	})
}

// TestBuildFlood checks that a neighbour that floods the router with build requests gets few
// tunnels, while other neighbours and the router's own tunnels are unaffected.
func TestBuildFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 30, nil)
		p := startPool(t, net, PoolConfig{})
		victim, attacker, next := net.order[0], net.order[1], net.order[2]
		before := victim.tunnels.transits.count.Load()
		send := func(from *node) {
			plan, err := planTunnel(from.Hash(), []Hop{victim.hop, next.hop}, false, from.Hash(), 1)
			if err != nil {
				t.Fatal(err)
			}
			m := i2np.New(i2np.TypeShortBuild, plan.records)
			_ = from.Send(victim.Hash(), m)
			_ = from.Send(victim.Hash(), m) // replayed
		}
		for range 200 {
			send(attacker)
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Second)
		if n := victim.tunnels.transits.count.Load() - before; n > defaultPerNeighbour {
			t.Errorf("router accepted %d transit tunnels from one neighbour in 2 s, want at most defaultPerNeighbour", n)
		}
		before = victim.tunnels.transits.count.Load()
		busy := victim.tunnels.neighbours.atLimit(1)
		quiet := slices.DeleteFunc(slices.Clone(net.order[3:]), func(n *node) bool { return busy[n.Hash()] })
		next = quiet[0]
		send(quiet[1])
		time.Sleep(time.Second)
		if n := victim.tunnels.transits.count.Load() - before; n != 1 {
			t.Errorf("router accepted %d transit tunnels from another neighbour after the flood, want 1", n)
		}
		if in, out := p.Tunnels(); len(in) < defaultQuantity || len(out) < defaultQuantity {
			t.Errorf("the router's own pool has %d inbound and %d outbound tunnels after the flood, want a full pool", len(in), len(out))
		}
		time.Sleep(transitLifetime)
		synctest.Wait()
		if n := victim.tunnels.transits.count.Load(); n > 2 {
			t.Errorf("%d transit tunnels are left after their lifetime, want at most 2", n)
		}
	})
}

// TestRequestsTellNothing checks that a router's messages do not reveal where its tunnels end. A
// gateway never receives the request for an inbound tunnel directly from the router, and the
// router's own requests have the same lifetime as those that it forwards.
func TestRequestsTellNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 60, nil)
		self := net.order[0]
		var direct atomic.Int32
		net.setIntercept(func(from, to *node, m i2np.Message) (int, time.Duration) {
			// A tunnel's endpoint may itself be the gateway. No other router sees that message,
			// which has aged on its way through the tunnel.
			if m.Type != i2np.TypeShortBuild || from == to {
				return 1, 0
			}
			if lifetime := time.Until(m.Expires); lifetime != i2np.Lifetime {
				t.Errorf("request lifetime = %v, want %v", lifetime, i2np.Lifetime)
			}
			r := records(bytes.Clone(m.Body))
			if position := r.find(to.Hash()); from == self && position >= 0 {
				direct.Add(1)
				q, _, err := r.open(position, to.keys.Encryption)
				if err != nil || (q.gateway && q.nextRouter != self.Hash()) { // a startup tunnel has one hop
					t.Errorf("%v received a gateway request directly from the tunnel's creator (error: %v)", to.name, err)
				}
			}
			return 1, 0
		})
		startPool(t, net, PoolConfig{})
		if direct.Load() < defaultQuantity {
			t.Errorf("router sent %d build requests directly to a hop, want at least %d", direct.Load(), defaultQuantity)
		}
	})
}

// TestJunk checks that junk messages of every type do no harm.
func TestJunk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 20, unlimitedHops)
		p := startPool(t, net, PoolConfig{})
		n := net.order[0]
		p.t.mu.RLock()
		var numbers []uint32
		for number := range p.t.receivers {
			numbers = append(numbers, number)
		}
		p.t.mu.RUnlock()
		for i := range 20_000 {
			types := []i2np.Type{i2np.TypeTunnelData, i2np.TypeTunnelGateway, i2np.TypeShortBuild, i2np.TypeShortBuildReply, i2np.TypeGarlic}
			m := i2np.New(types[i%len(types)], make([]byte, []int{0, 3, 30, 219, 873, 1028, 2000}[rand.IntN(7)]))
			for j := range m.Body {
				m.Body[j] = byte(rand.Uint32())
			}
			if len(m.Body) > 4 {
				binary.BigEndian.PutUint32(m.Body, numbers[rand.IntN(len(numbers))])
			}
			n.tunnels.Handle(net.order[1+i%19].Hash(), m)
		}
		time.Sleep(time.Minute)
		if in, out := p.Tunnels(); len(in) < defaultQuantity || len(out) < defaultQuantity {
			t.Errorf("%d inbound and %d outbound tunnels are left after the junk messages, want a full pool", len(in), len(out))
		}
	})
}

// A discardRouter is a Router that drops all messages.
type discardRouter struct{ keys *i2p.RouterKeys }

func (d discardRouter) Hash() i2p.Hash                        { return d.keys.Identity.Hash() }
func (discardRouter) Send(i2p.Hash, i2np.Message) error       { return nil }
func (discardRouter) Connect(context.Context, i2p.Hash) error { return nil }
func (discardRouter) Choose(Request) ([]Hop, error)           { return nil, ErrNoTunnel }
func (discardRouter) Built([]Hop, time.Duration, int, error)  {}

// FuzzHandle checks that Handle survives any sequence of messages that a neighbour sends to its
// existing tunnels.
func FuzzHandle(f *testing.F) {
	keys, err := i2p.GenerateRouterKeys()
	if err != nil {
		f.Fatal(err)
	}
	tunnels := New(Config{Router: discardRouter{keys}, Keys: keys, Logger: slog.New(slog.DiscardHandler)})
	f.Cleanup(tunnels.Close)
	neighbour := i2p.Hash{1}
	var k hopKeys
	for number, q := range []request{{}, {receiveID: 1, gateway: true}, {receiveID: 2, endpoint: true}, {receiveID: 3}} {
		if number > 0 && !tunnels.transits.join(neighbour, q, &k) {
			f.Fatal("cannot join a transit tunnel")
		}
	}
	path := &path{pool: &Pool{t: tunnels}, hops: []Hop{{Router: neighbour}}, route: []Hop{{Router: neighbour}}}
	path.in = newInbound(tunnels, path, i2p.Lease{}, undoLayers([]hopKeys{k}))
	tunnels.add(4, path.in)
	layers := undoLayers([]hopKeys{k})
	f.Add([]byte{18, 2, 0, 10, 0x20, 0, 0, 0, 1})
	f.Add([]byte{19, 1, 0, 16, 20, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xe3})
	f.Add([]byte{25, 0, 0, 1, 4, 11, 0, 0, 9, 0, 0, 0, 5, 1, 2, 3, 4, 5})
	f.Fuzz(func(t *testing.T, b []byte) {
		for len(b) >= 4 { // type, tunnel, body size
			size := min(int(b[2])<<8|int(b[3]), len(b)-4)
			m := i2np.New(i2np.Type(b[0]), bytes.Clone(b[4:4+size]))
			switch m.Type {
			case i2np.TypeTunnelData: // add a valid checksum, which the fuzzer could not guess
				p := newPacker(func(data []byte) error {
					n := min(size, payloadMax)
					copy(data[messageSize-n:], m.Body)
					sum := checksum(data, payloadOffset)
					copy(data[dataOffset:], sum[:])
					data[payloadOffset-1] = 0
					layers.undo(data)
					binary.BigEndian.PutUint32(data, uint32(b[1]))
					tunnels.Handle(neighbour, i2np.New(m.Type, data))
					return nil
				})
				p.used = payloadMax
				_ = p.flush()
			case i2np.TypeTunnelGateway:
				tunnels.Handle(neighbour, i2np.New(m.Type, append([]byte{0, 0, 0, b[1], b[2], b[3]}, m.Body...)))
			default:
				tunnels.Handle(neighbour, m)
			}
			b = b[4+size:]
		}
	})
}

// TestNoLinkBetweenPools checks that a reply for one Destination is ignored if it arrives through
// another's tunnel. Otherwise its sender could learn that both are on one router.
func TestNoLinkBetweenPools(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 30, unlimitedHops)
		waitingPool := startPool(t, net, PoolConfig{})
		other := net.order[0].tunnels.NewPool(PoolConfig{})
		waitForFullPool(t, other, time.Minute)
		key := i2np.ReplyKey{Tag: [8]byte{1, 2, 3}}
		var got atomic.Int32
		defer waitingPool.Expect(key, func([]i2np.Clove) { got.Add(1) })()
		for i, p := range []*Pool{other, waitingPool} {
			lease := p.Leases()[0]
			m := i2np.SealTagged(key, i2np.Clove{Message: i2np.New(i2np.TypeData, nil)})
			if err := other.Outbound(1).SendToTunnel(lease.Gateway, lease.Tunnel, m); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			if int(got.Load()) != i {
				t.Errorf("after %d replies, the waiting pool had accepted %d, want %d", i+1, got.Load(), i)
			}
		}
	})
}
