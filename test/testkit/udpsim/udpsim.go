// Package udpsim is a UDP network in memory, with delay, loss, duplication, reordering, bottlenecks
// and NATs. It is for tests in a testing/synctest bubble, and opens no socket.
//
//	network := udpsim.New(seed, udpsim.Link{Delay: 50 * time.Millisecond, Loss: 0.01})
//	conn := network.Listen(netip.MustParseAddrPort("30.1.0.1:9000"), udpsim.Open)
package udpsim

import (
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// A Link describes the path to each socket.
type Link struct {
	Delay, Jitter     time.Duration // one way
	Loss, Duplication float64
	Rate              int           // bytes per second; 0 is unlimited
	Buffer            time.Duration // maximum queueing delay at Rate
}

// A Firewall is the kind of packet filter in front of a socket.
type Firewall int

// The kinds of firewall.
const (
	Open      Firewall = iota
	Stateful           // admits only packets from addresses that the socket has recently sent to
	Symmetric          // like Stateful, with a different external port for each destination
)

// pinholeTimeout is the shortest mapping timeout that is common in NATs.
const pinholeTimeout = 30 * time.Second

// A Packet is a datagram. From and To are external addresses.
type Packet struct {
	From, To netip.AddrPort
	Data     []byte
}

// A Network connects sockets.
type Network struct {
	mu     sync.Mutex
	link   Link
	random *rand.Rand
	conns  map[netip.AddrPort]*Conn
	filter func(Packet) bool
}

// New returns an empty network.
func New(seed uint64, link Link) *Network {
	return &Network{link: link, random: rand.New(rand.NewPCG(seed, 0)), conns: map[netip.AddrPort]*Conn{}}
}

// SetLink changes the link for packets that are sent after the call.
func (n *Network) SetLink(link Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link = link
}

// SetFilter sets a function that decides whether to keep each packet that a socket sends. Calls to
// keep are serialized, and must not use the Network. A nil filter keeps all packets.
func (n *Network) SetFilter(keep func(Packet) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.filter = keep
}

// Inject sends a packet with any source address.
func (n *Network) Inject(p Packet) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sendLocked(p)
}

func (n *Network) sendLocked(p Packet) {
	c, now := n.conns[p.To], time.Now()
	if c == nil || n.random.Float64() < n.link.Loss || (n.link.Rate > 0 && c.busy.Sub(now) > n.link.Buffer) {
		return
	}
	wait := max(c.busy.Sub(now), 0) + 1 // distinct times keep the order
	if n.link.Rate > 0 {
		wait += time.Duration(len(p.Data)) * time.Second / time.Duration(n.link.Rate)
	}
	c.busy = now.Add(wait)
	for again := true; again; again = n.random.Float64() < n.link.Duplication {
		time.AfterFunc(wait+n.link.Delay+time.Duration(n.random.Int64N(int64(n.link.Jitter)+1)), func() { c.arrive(p) })
	}
}

// A Conn is a socket.
type Conn struct {
	n      *Network
	local  netip.AddrPort
	inbox  chan Packet
	closed chan struct{}
	close  sync.Once

	// n.mu guards these.
	ip       netip.Addr
	firewall Firewall
	pinholes map[netip.AddrPort]pinhole // by destination
	busy     time.Time
}

type pinhole struct {
	external netip.AddrPort
	used     time.Time
}

// Listen opens a socket. It replaces any other at the address.
func (n *Network) Listen(at netip.AddrPort, firewall Firewall) *Conn {
	c := &Conn{n: n, local: at, inbox: make(chan Packet, 1024), closed: make(chan struct{})}
	c.Move(at.Addr(), firewall)
	return c
}

// Move changes the external IP address and the firewall, without notice to the socket's user.
func (c *Conn) Move(ip netip.Addr, firewall Firewall) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.ip, c.firewall, c.pinholes = ip, firewall, map[netip.AddrPort]pinhole{}
	c.n.conns[netip.AddrPortFrom(ip, c.local.Port())] = c
}

func (c *Conn) arrive(p Packet) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	hole := c.pinholes[p.From]
	if p.To.Addr() == c.ip && (c.firewall == Open || (hole.external == p.To && time.Since(hole.used) < pinholeTimeout)) {
		select {
		case c.inbox <- p:
		default:
		}
	}
}

// WriteToUDPAddrPort sends a packet.
func (c *Conn) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	n := c.n
	n.mu.Lock()
	defer n.mu.Unlock()
	from := c.pinholes[to].external
	if !from.IsValid() {
		if from = netip.AddrPortFrom(c.ip, c.local.Port()); c.firewall == Symmetric {
			from = netip.AddrPortFrom(c.ip, uint16(40_000+len(c.pinholes)))
			n.conns[from] = c
		}
	}
	c.pinholes[to] = pinhole{from, time.Now()}
	if p := (Packet{from, to, slices.Clone(b)}); n.filter == nil || n.filter(p) {
		n.sendLocked(p)
	}
	return len(b), nil
}

// ReadFromUDPAddrPort waits for a packet.
func (c *Conn) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	select {
	case p := <-c.inbox:
		return copy(b, p.Data), p.From, nil
	case <-c.closed:
		return 0, netip.AddrPort{}, net.ErrClosed
	}
}

// LocalAddr returns the address given to Listen.
func (c *Conn) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(c.local) }

// Close unblocks readers.
func (c *Conn) Close() error {
	c.close.Do(func() { close(c.closed) })
	return nil
}
