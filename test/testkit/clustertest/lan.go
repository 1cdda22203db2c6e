package clustertest

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/retry"
)

// A LAN connects named machines in memory, with latency and faults.
type LAN struct {
	// RoundTrip, if set, returns the round-trip time between two machines.
	RoundTrip func(a, b string) time.Duration

	loss   atomic.Uint64 // see SetLoss, as math.Float64bits
	detour atomic.Pointer[Detour]
	lines  sync.Map // *linetest.Line by machine

	losesLarge sync.Map // keyed by {from, to}; see BlockLarge

	mu        sync.Mutex
	listeners map[string]func(context.Context) (net.Conn, error)
	blocked   map[[2]string]bool // keyed by {from, to}; "" matches any machine
	closed    map[string]bool    // addresses that refuse connections
	conns     map[string][]net.Conn
	sent      map[[2]string]Traffic // keyed by {from, to}
}

// Serve registers dial as the function that opens connections to a machine.
func (n *LAN) Serve(machine string, dial func(context.Context) (net.Conn, error)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners == nil {
		n.listeners = map[string]func(context.Context) (net.Conn, error){}
	}
	n.listeners[machine] = dial
}

// Listen returns a listener for a machine. It replaces the machine's previous listener, if any.
func (n *LAN) Listen(machine string) net.Listener {
	ln := memconn.Listen(machine + ":7670")
	n.Serve(machine, ln.Dial)
	return ln
}

// ListenAt is like Listen, but for only one "machine:port".
func (n *LAN) ListenAt(address string) net.Listener {
	ln := memconn.Listen(address)
	n.Serve(address, ln.Dial)
	return ln
}

// SetOpen opens or closes a "machine:port" for new connections from other machines. All are open at
// first. A node named machine.x is on that machine.
func (n *LAN) SetOpen(address string, open bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed == nil {
		n.closed = map[string]bool{}
	}
	n.closed[address] = !open
}

// Block stalls all data from one machine to another, until Heal. An empty name means all machines.
func (n *LAN) Block(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.blocked == nil {
		n.blocked = map[[2]string]bool{}
	}
	n.blocked[[2]string{from, to}] = true
}

// Unblock undoes one Block. Stalled data is then delivered, as with TCP.
func (n *LAN) Unblock(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.blocked, [2]string{from, to})
}

// Hang makes a machine look frozen to all others.
func (n *LAN) Hang(machine string) {
	n.Block(machine, "")
	n.Block("", machine)
}

// Heal removes all blocks. Stalled data is then delivered, as with TCP.
func (n *LAN) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocked = nil
	n.losesLarge.Clear()
}

func (n *LAN) passes(from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.blocked[[2]string{from, to}] && !n.blocked[[2]string{from, ""}] && !n.blocked[[2]string{"", to}]
}

// Connected reports whether data passes both ways.
func (n *LAN) Connected(a, b string) bool { return a == b || (n.passes(a, b) && n.passes(b, a)) }

// Cut closes a machine's connections.
func (n *LAN) Cut(machine string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, conn := range n.conns[machine] {
		conn.Close()
	}
	delete(n.conns, machine)
}

// SetLoss makes the network lose that share of all segments.
func (n *LAN) SetLoss(share float64) { n.loss.Store(math.Float64bits(share)) }

// A Detour returns how much longer the round trip between two machines is. It is called for each segment.
type Detour func(a, b string) time.Duration

// SetDetour lengthens the routes, also of open connections.
func (n *LAN) SetDetour(d Detour) { n.detour.Store(&d) }

func (n *LAN) detourBetween(a, b string) time.Duration {
	if d := n.detour.Load(); d != nil && a != b {
		return (*d)(a, b)
	}
	return 0
}

// lossDelay returns how long TCP takes to repair the losses of one segment. Its timeout starts at
// the given value, and doubles with each loss.
func (n *LAN) lossDelay(timeout time.Duration) (delay time.Duration) {
	for loss := math.Float64frombits(n.loss.Load()); rand.Float64() < loss; timeout *= 2 {
		delay += timeout
	}
	return delay
}

// Linux's first retransmission timeouts: for a SYN, and for data in addition to the round trip.
const (
	synTimeout  = time.Second
	dataTimeout = 200 * time.Millisecond
)

// retransmitInterval is how often delivery of stalled data is retried.
const retransmitInterval = 500 * time.Millisecond

// Dial connects a machine to "machine:port".
func (n *LAN) Dial(ctx context.Context, from, address string) (net.Conn, error) {
	to, _, _ := strings.Cut(address, ":")
	var roundTrip time.Duration
	if n.RoundTrip != nil {
		roundTrip = n.RoundTrip(from, to)
	}
	latency := func() time.Duration {
		return (roundTrip+n.detourBetween(from, to))/2 + n.lossDelay(roundTrip+dataTimeout)
	}
	for retry.Sleep(ctx, roundTrip+n.lossDelay(synTimeout)+n.lossDelay(synTimeout)) && !n.Connected(from, to) {
		retry.Sleep(ctx, retransmitInterval)
	}
	n.mu.Lock()
	dial := n.listeners[address]
	if dial == nil {
		dial = n.listeners[to]
	}
	if n.closed[address] && !strings.HasPrefix(from, to+".") {
		dial = nil
	}
	n.mu.Unlock()
	if ctx.Err() != nil || dial == nil {
		return nil, cmp.Or(ctx.Err(), error(syscall.ECONNREFUSED))
	}
	far, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	client, server := memconn.Pair(address)
	near, far := n.behindLine(server, from), n.behindLine(far, to)
	go relay(meteredConn{near, n, from, to}, far, latency, func() bool { return n.passes(from, to) })
	go relay(meteredConn{far, n, to, from}, near, latency, func() bool { return n.passes(to, from) })
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.conns == nil {
		n.conns = map[string][]net.Conn{}
	}
	n.conns[from], n.conns[to] = append(n.conns[from], near), append(n.conns[to], far)
	return client, nil
}

// Traffic is an amount of data. Bytes omits the headers of TCP and IP, which each segment has.
type Traffic struct{ Bytes, Segments int }

// Sent returns what one machine has sent to another.
func (n *LAN) Sent(from, to string) Traffic {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent[[2]string{from, to}]
}

// A meteredConn counts the data that is read from it as sent over a LAN.
type meteredConn struct {
	net.Conn
	lan      *LAN
	from, to string
}

func (c meteredConn) Read(b []byte) (int, error) {
	size, err := c.Conn.Read(b)
	c.lan.awaitPassage(c.from, c.to, size)
	n, pair := c.lan, [2]string{c.from, c.to}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.sent == nil {
		n.sent = map[[2]string]Traffic{}
	}
	n.sent[pair] = Traffic{n.sent[pair].Bytes + size, n.sent[pair].Segments + 1}
	return size, err
}
