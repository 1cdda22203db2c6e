package tunnel

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/peers"
)

// A network connects the tunnel layers of many routers in memory. It runs on synctest's virtual
// clock.
type network struct {
	latency   time.Duration
	nodes     map[i2p.Hash]*node
	order     []*node
	intercept atomic.Pointer[interceptor] // nil until setIntercept
}

// A node is one router.
type node struct {
	net           *network
	name          string
	hop           Hop
	keys          *i2p.RouterKeys
	tunnels       *Tunnels
	queue         chan arrival
	down          atomic.Bool // drops all messages and refuses connections
	dropsMessages atomic.Bool // accepts connections, but drops all messages
	// table, if set, chooses the node's peers as a complete router does.
	table *peers.Table

	mu        sync.Mutex
	unhandled []i2np.Message // messages that were not for tunnels
	results   map[string]int
	blamed    [][]Hop // the hops of the failures that count against them
}

// An arrival is a message that is due at a node at a given time.
type arrival struct {
	from *node
	at   time.Time
	m    i2np.Message
}

func newNetwork(t testing.TB, size int, configure func(i int, cfg *Config)) *network {
	t.Helper()
	net := &network{latency: 20 * time.Millisecond, nodes: map[i2p.Hash]*node{}}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for i := range size {
		keys, err := i2p.GenerateRouterKeys()
		if err != nil {
			t.Fatal(err)
		}
		key, _ := keys.Identity.EncryptionKey()
		n := &node{
			net: net, name: fmt.Sprint("router", i), keys: keys, hop: Hop{keys.Identity.Hash(), key},
			queue: make(chan arrival, 1<<12), results: map[string]int{},
		}
		cfg := Config{Router: n, Keys: keys, Logger: slog.New(slog.DiscardHandler)}
		if configure != nil {
			configure(i, &cfg)
		}
		n.tunnels = New(cfg)
		net.nodes[n.hop.Router] = n
		net.order = append(net.order, n)
		running.Go(func() { n.run(ctx) })
	}
	t.Cleanup(func() {
		for _, n := range net.order {
			n.tunnels.Close()
		}
		cancel()
		running.Wait()
	})
	return net
}

func (n *node) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case a := <-n.queue:
			time.Sleep(time.Until(a.at))
			if !n.down.Load() && !n.dropsMessages.Load() {
				n.handle(a.from.hop.Router, a.m)
			}
			clear(a.m.Body) // detects handlers that retain the body
		}
	}
}

func (n *node) handle(from i2p.Hash, m i2np.Message) {
	if n.tunnels.Handle(from, m) {
		return
	}
	if m.Type == i2np.TypeGarlic {
		if cloves, err := i2np.OpenForRouter(n.keys.Encryption, m.Body); err == nil {
			for _, c := range cloves {
				n.handle(i2p.Hash{}, c.Message)
			}
			return
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	m.Body = slices.Clone(m.Body)
	n.unhandled = append(n.unhandled, m)
}

func (n *node) Hash() i2p.Hash { return n.hop.Router }

func (n *node) Send(to i2p.Hash, m i2np.Message) error {
	peer := n.net.nodes[to]
	if peer == nil {
		return errors.New("unknown router")
	}
	if n.down.Load() {
		return nil
	}
	copies, delay := 1, time.Duration(0)
	if intercept := n.net.intercept.Load(); intercept != nil {
		copies, delay = (*intercept)(n, peer, m)
	}
	for range copies {
		a := arrival{n, time.Now().Add(n.net.latency), m}
		a.m.Body = slices.Clone(m.Body)
		if delay > 0 {
			time.AfterFunc(delay, func() { peer.push(a) })
		} else {
			peer.push(a)
		}
	}
	return nil
}

func (n *node) push(a arrival) {
	select {
	case n.queue <- a:
	default:
	}
}

func (n *node) Connect(ctx context.Context, to i2p.Hash) error {
	if peer := n.net.nodes[to]; peer == nil || peer.down.Load() {
		return errors.New("connection refused")
	}
	return nil
}

// Choose honours only the first of Request.Given.
func (n *node) Choose(r Request) ([]Hop, error) {
	hops, err := n.chooseAny(r)
	if err != nil || len(r.Given) == 0 {
		return hops, err
	}
	first := n.net.nodes[r.Given[0]]
	if first == nil {
		return nil, ErrNoTunnel
	}
	if i := slices.Index(hops, first.hop); i >= 0 {
		hops[i] = hops[0]
	}
	hops[0] = first.hop
	return hops, nil
}

func (n *node) chooseAny(r Request) ([]Hop, error) {
	if n.table != nil {
		return n.chooseFromTable(r)
	}
	peers := slices.Clone(n.net.order)
	rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	peers = slices.DeleteFunc(peers, func(peer *node) bool { return peer == n })
	peers = overusedLast(peers, r)
	neighbourIndex := slices.IndexFunc(peers, func(peer *node) bool { return !r.Busy[peer.hop.Router] })
	if neighbourIndex < 0 || len(peers) < r.Length {
		return nil, ErrNoTunnel
	}
	peers[0], peers[neighbourIndex] = peers[neighbourIndex], peers[0]
	var hops []Hop
	for _, peer := range peers[:r.Length] {
		hops = append(hops, peer.hop)
	}
	if r.Inbound {
		slices.Reverse(hops)
	}
	return hops, nil
}

// overusedLast moves the peers to the end that would be part of more than a third of the pool's tunnels.
// Package peers avoids them too. Without that, all outbound tunnels may end at the gateway of an
// inbound tunnel, which then has no partner for its tests.
func overusedLast(peers []*node, r Request) []*node {
	var preferred, overused []*node
	for _, peer := range peers {
		used := r.Used[peer.hop.Router]
		if used > 0 && 3*(used+1) > r.Tunnels+1 {
			overused = append(overused, peer)
		} else {
			preferred = append(preferred, peer)
		}
	}
	return append(preferred, overused...)
}

// chooseFromTable chooses by the peers' history, and by the anonymity rules.
func (n *node) chooseFromTable(r Request) ([]Hop, error) {
	chosen, err := n.table.Choose(peers.Request{
		Length: r.Length, Key: r.Key, Exploratory: r.Exploratory, Listed: r.Listed, Used: r.Used, Tunnels: r.Tunnels, Busy: r.Busy,
	})
	var hops []Hop
	for _, ri := range chosen {
		hops = append(hops, n.net.nodes[ri.Hash()].hop)
	}
	if r.Inbound {
		slices.Reverse(hops)
	}
	return hops, err
}

func (n *node) Built(hops []Hop, took time.Duration, failed int, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	result := "ok"
	if err != nil {
		result = err.Error()
		var refusal *RefusedError
		if errors.As(err, &refusal) {
			result = "refused"
		} else if errors.Is(err, ErrNeighbour) {
			result = "neighbour"
		} else if errors.Is(err, ErrNoReply) {
			result = ErrNoReply.Error()
		} else if errors.Is(err, ErrDied) {
			result = ErrDied.Error()
		}
	}
	n.results[result]++
	if errors.Is(err, ErrInconclusive) {
		return
	}
	if err != nil {
		n.blamed = append(n.blamed, hops)
	}
	if n.table == nil {
		return
	}
	routers := (&path{hops: hops}).routers()
	if err == nil {
		n.table.Accepted(routers, took)
	} else if failed >= 0 {
		n.table.Declined(routers[failed])
	} else {
		n.table.Silent(routers)
	}
}

// buildResults returns the number of the node's tunnel builds by result.
func (n *node) buildResults() map[string]int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.results)
}

var _ Router = (*node)(nil)

// waitFor advances virtual time until ready returns true, and fails the test after timeout.
func waitFor(t testing.TB, what string, timeout time.Duration, ready func() bool) {
	t.Helper()
	for end := time.Now().Add(timeout); ; {
		synctest.Wait()
		if ready() {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("no %s after %v", what, timeout)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// An interceptor returns how many copies of a message arrive, and with what extra delay.
type interceptor func(from, to *node, m i2np.Message) (copies int, delay time.Duration)

// setIntercept applies f to all later messages. The network may already be carrying some.
func (n *network) setIntercept(f interceptor) { n.intercept.Store(&f) }
