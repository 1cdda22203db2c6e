// Package ssu2 is the transport between I2P routers over UDP, as in the specification "SSU2". It
// carries I2NP messages, connects firewalled routers through introducers, and finds out whether and
// at which address its own router is reachable.
//
//	conn, err := ssu2.Listen(at, false)
//	t, err := ssu2.New(ssu2.Config{Router: identity, Keys: keys, Info: info, Conns: []ssu2.PacketConn{conn}, Receive: receive})
//	t.Serve()
//	err = t.Connect(ctx, peer)
//	err = t.SendConnected(peer.Hash(), message)
//
// As in the specification, Alice asks for an introduction or a peer test, Bob relays her request,
// and Charlie answers it. DESIGN.md explains the choices.
//
// This package is unsupported: any release may change, move or delete it.
package ssu2

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/internal/lru"
)

// A Config configures a Transport. Router, Keys, Info and Conns are required. Its functions must not
// call Close, and only Find may block.
type Config struct {
	// Network is the ID of the network. The default is 2, the public one.
	Network byte
	// Private allows addresses that are not public, and lifts the limits per address and network.
	Private bool
	Router  *i2p.RouterKeys
	Keys    Keys
	// Info returns our current RouterInfo, and must not call the Transport. Only the families of its
	// SSU2 addresses are used. For an address with a host the Transport serves peer tests and
	// introductions; for one without, it keeps introducers.
	Info func() *i2p.RouterInfo
	// Conns holds at most one socket per family. Close closes them.
	Conns []PacketConn
	// OutboundOnly hides our IP address from all routers that we do not dial: the Transport replies
	// to no request, has no introducers, and takes no part in peer tests.
	OutboundOnly bool
	// Fixed holds the external addresses that the operator has configured. They are tested instead
	// of the addresses that peers report.
	Fixed [2]netip.AddrPort
	// In and Out limit the bandwidth.
	In, Out *transport.Limiter

	// Candidates returns the routers to choose testers and introducers from. Other routers must not
	// be able to add to them. If it is nil, reachability is not measured.
	Candidates func() []*i2p.RouterInfo
	// Find looks up the introducer of a peer.
	Find func(context.Context, i2p.Hash) (*i2p.RouterInfo, error)
	// Changed is called when the result of Reachability has changed.
	Changed func()
	// Receive is called for each message. The Body is valid only during the call, and may be modified.
	Receive func(from i2p.Hash, m i2np.Message)
	// Learned is called with each verified RouterInfo that a peer sends about itself.
	Learned func(*i2p.RouterInfo)
	// Closed is called when the last session with a peer has closed.
	Closed func(peer i2p.Hash, err error)
	// Skew reports how far a peer's clock is ahead of ours.
	Skew func(peer i2p.Hash, ahead time.Duration)
	// Logger defaults to slog.Default(). Peers appear at debug level only.
	Logger *slog.Logger
}

func (c *Config) setDefaults() error {
	if c.Router == nil || c.Keys.Static == nil || c.Info == nil || len(c.Conns) == 0 {
		return errors.New("ssu2: Config needs Router, Keys, Info and Conns")
	}
	c.Network = cmp.Or(c.Network, 2)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Find == nil {
		c.Find = func(context.Context, i2p.Hash) (*i2p.RouterInfo, error) { return nil, transport.ErrNoAddress }
	}
	if c.Changed == nil {
		c.Changed = func() {}
	}
	if c.Receive == nil {
		c.Receive = func(i2p.Hash, i2np.Message) {}
	}
	if c.Learned == nil {
		c.Learned = func(*i2p.RouterInfo) {}
	}
	if c.Closed == nil {
		c.Closed = func(i2p.Hash, error) {}
	}
	if c.Skew == nil {
		c.Skew = func(i2p.Hash, time.Duration) {}
	}
	return nil
}

// A Transport manages the SSU2 sessions with all peers.
type Transport struct {
	cfg     Config
	hash    i2p.Hash
	sockets [2]*socket
	self    atomic.Pointer[self]
	ctx     context.Context // canceled by Close, under mu
	cancel  context.CancelFunc
	group   sync.WaitGroup
	wake    signal // for writeLoop

	// flushMu is held while packets are built and written. It is acquired before mu.
	flushMu sync.Mutex
	writing outbox

	// mu guards the remaining fields, and all peers and sessions, whose methods must be called with
	// mu held. It is never held during a system call or a callback.
	mu         sync.Mutex
	peers      map[i2p.Hash]*peer
	sessions   map[uint64]*session // by our connection ID
	ready      []*session          // to be polled
	outbox     outbox
	scratch    [maxMTU]byte // for one payload
	inbox      []delivery
	callbacks  []func()
	delivering int // goroutines that are about to flush
	reassembly reassemblyBudget
	stats      transport.Stats
	counters   Counters

	attempts  map[i2p.Hash]*attempt
	dials     map[netip.AddrPort][]*dial
	tokens    lru.Cache[netip.AddrPort, token] // tokens received from peers
	contacted lru.Cache[netip.Addr, time.Time] // addresses that we have sent to, which a firewall may therefore admit
	listener  listener
	exchanges map[uint64]*exchange // by connection ID
	helper    helperState
	surveys   [2]survey
}

// self is our parsed RouterInfo.
type self struct {
	info      *i2p.RouterInfo
	addresses [2]*address
}

// Counters are the SSU2-specific statistics since New.
type Counters struct {
	// These fields count packets. Invalid packets failed to authenticate or were unsolicited,
	// Throttled packets exceeded the bandwidth limit, and Unsent packets were refused by the
	// operating system.
	Retransmitted, Invalid, Duplicate, Throttled, Unsent uint64
	// Incomplete messages were dropped during reassembly.
	Incomplete uint64
	// Migrated counts validated changes of a peer's address.
	Migrated uint64
	// Introduced counts the sessions that we dialed through an introducer.
	Introduced uint64
	// Relayed and Tested count the introductions and peer tests performed for other routers.
	// Declined counts such requests that were invalid, repeated or over a limit.
	Relayed, Tested, Declined uint64
}

// New returns a Transport. It neither sends nor receives before Serve.
func New(cfg Config) (*Transport, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	t := &Transport{
		cfg:       cfg,
		hash:      cfg.Router.Identity.Hash(),
		wake:      newSignal(),
		peers:     map[i2p.Hash]*peer{},
		sessions:  map[uint64]*session{},
		attempts:  map[i2p.Hash]*attempt{},
		dials:     map[netip.AddrPort][]*dial{},
		exchanges: map[uint64]*exchange{},
		listener:  newListener(),
		helper:    helperState{tags: map[uint32]*session{}},
	}
	for _, conn := range cfg.Conns {
		local := conn.LocalAddr().(*net.UDPAddr).AddrPort()
		f := FamilyOf(local)
		if t.sockets[f] != nil {
			return nil, fmt.Errorf("ssu2: Config.Conns has two %v sockets", f)
		}
		t.sockets[f] = &socket{newBatcher(conn), local}
		t.surveys[f].wake = newSignal()
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t, nil
}

// Serve starts the Transport and returns.
func (t *Transport) Serve() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.goLocked(t.writeLoop)
	for f, s := range t.sockets {
		if s == nil {
			continue
		}
		t.goLocked(func() { t.readLoop(s) })
		if t.cfg.Candidates != nil && !t.cfg.OutboundOnly {
			t.goLocked(func() { t.surveyLoop(Family(f)) })
		}
	}
}

// goLocked runs f in a goroutine that Close waits for, unless the Transport is closed.
func (t *Transport) goLocked(f func()) {
	if t.ctx.Err() == nil {
		t.group.Go(f)
	}
}

// Close terminates all sessions and waits for running callbacks.
func (t *Transport) Close() error {
	t.mu.Lock()
	t.cancel()
	for _, s := range t.sessions {
		s.close(reasonShutdown, transport.ErrClosed)
		s.forget()
	}
	t.mu.Unlock()
	t.flush()
	for _, conn := range t.cfg.Conns {
		conn.Close()
	}
	t.group.Wait()
	return nil
}

// Reset terminates all sessions and measures reachability again.
func (t *Transport) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.sessions {
		s.close(reasonNormal, net.ErrClosed)
	}
	t.tokens = lru.Cache[netip.AddrPort, token]{}
	for f := range t.surveys {
		t.surveys[f].invalidate()
	}
}

// Announce sends our RouterInfo to all peers. Call it when the result of Config.Info has changed.
func (t *Transport) Announce() {
	block := infoBlock(t.cfg.Info(), chunkSize)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.peers {
		p.sendControl(block)
	}
	for f := range t.surveys {
		t.surveys[f].wake.notify()
	}
}

// SendConnected queues a copy of a message without blocking. It is retransmitted until it expires,
// and may overtake others.
func (t *Transport) SendConnected(to i2p.Hash, m i2np.Message) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[to]
	if p == nil {
		return transport.ErrNotConnected
	}
	p.used = true
	err := p.queue.push(m)
	if p.current.windowOpen() {
		p.current.schedule()
	}
	return err
}

// Reachable reports whether there is a session with a router, or an address or introducer to dial.
func (t *Transport) Reachable(ri *i2p.RouterInfo) bool {
	_, connected := t.Remote(ri.Hash())
	return connected || len(t.routes(ri)) > 0
}

// NeedsIntroducer reports whether dialing a router would go through its introducers.
func (t *Transport) NeedsIntroducer(ri *i2p.RouterInfo) bool {
	routes := t.routes(ri)
	return len(routes) > 0 && !t.usable(routes[0].host)
}

// Remote returns the validated address of a peer, or false without a session.
func (t *Transport) Remote(peer i2p.Hash) (netip.Addr, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[peer]; p != nil {
		return p.current.remote.Addr(), true
	}
	return netip.Addr{}, false
}

// Peers returns the current sessions.
func (t *Transport) Peers() (peers []transport.Peer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for hash, p := range t.peers {
		s := p.current
		peers = append(peers, transport.Peer{
			Router:   hash,
			Address:  s.remote,
			Incoming: s.incoming,
			Since:    s.createdAt,
			Received: s.bytesReceived,
			Sent:     s.bytesSent,
			Queued:   p.queue.messages(),
		})
	}
	return peers
}

// Stats returns the statistics that all transports have.
func (t *Transport) Stats() transport.Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stats
}

// Counters returns the statistics that are specific to SSU2.
func (t *Transport) Counters() Counters {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.counters
	c.Incomplete = t.reassembly.abandoned
	return c
}

// localAddress returns our published address of a family, or nil if we do not use the family.
func (t *Transport) localAddress(f Family) *address {
	if t.sockets[f] == nil {
		return nil
	}
	info := t.cfg.Info()
	s := t.self.Load()
	if s == nil || s.info != info {
		s = &self{info, [2]*address{addressOf(info, IPv4), addressOf(info, IPv6)}}
		t.self.Store(s)
	}
	return s.addresses[f]
}

// usable reports whether we may exchange packets with an address.
func (t *Transport) usable(a netip.AddrPort) bool {
	ip := a.Addr()
	return a.Port() != 0 && t.localAddress(FamilyOf(a)) != nil &&
		((t.cfg.Private && (ip.IsGlobalUnicast() || ip.IsLoopback())) || transport.IsPublic(ip))
}

var _ transport.Transport = (*Transport)(nil)
